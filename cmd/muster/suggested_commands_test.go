package main

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// paste returns the arguments that a shell passes to Muster for the last command in a message.
func paste(t *testing.T, message, command string) []string {
	t.Helper()
	found := regexp.MustCompile(`'muster (` + command + ` .*)'`).FindStringSubmatch(message)
	if found == nil {
		t.Fatalf("no line suggests 'muster %s': %s", command, message)
	}
	words, err := exec.CommandContext(t.Context(), "sh", "-c", `printf '%s\n' `+found[1]).Output()
	if err != nil {
		t.Fatalf("%s: %v", found[1], err)
	}
	return strings.Split(strings.TrimSuffix(string(words), "\n"), "\n")
}

func TestSuggestedCommandsWorkInAShell(t *testing.T) {
	for _, version := range []string{"2.4 (build  7)", "it's $(echo 2)", "--help", strings.Repeat("long ", 20) + "2"} {
		t.Run(version, func(t *testing.T) {
			addr := serveCluster(t)
			startVersion(t, addr, "1")
			run(t, addr, "rollout enable payments").wantSuccess()
			run(t, addr, "register payments --address 127.0.0.1 --port 2 --meta", "version="+version).wantSuccess()

			run(t, addr, "rollout abort -- payments", version).wantSuccess()
			retry := paste(t, run(t, addr, "rollout status -- payments", version).stderr, "rollout retry")
			run(t, addr, "", retry...).wantSuccess()

			run(t, addr, "rollout abort -- payments", version).wantSuccess()
			promote := paste(t, run(t, addr, "rollout disable payments").stderr, "rollout promote")
			run(t, addr, "", promote...).wantSuccess()
			run(t, addr, "rollout disable payments").wantSuccess()
		})
	}
}
