package main

import (
	"encoding/json"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"testing"
	"time"
)

func TestClosedTerminalStopsCommand(t *testing.T) {
	if signal.Ignored(syscall.SIGHUP) {
		t.Skip("NOT RUN: these tests run under nohup")
	}
	defer signal.Reset(syscall.SIGINT, syscall.SIGTERM) // Not SIGHUP: one that is still pending would end all tests.
	ctx := untilSignal(t.Context())
	for range 3 { // Only the first one counts; the others must not terminate the process.
		if err := syscall.Kill(os.Getpid(), syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
		select {
		case <-ctx.Done():
		case <-time.After(20 * time.Second):
			t.Fatal("the command continues")
		}
	}
}

func TestVersion(t *testing.T) {
	for _, line := range []string{"version", "--version", "version -o json", "version -o yaml"} {
		if got := runCLI(t, program{}, line).wantSuccess().stdout; !strings.Contains(got, "go1.") {
			t.Errorf("%s: got %s, want the version of Go", line, got)
		}
	}
	var b build
	text := runCLI(t, program{}, "version -o json").stdout
	if err := json.Unmarshal([]byte(text), &b); err != nil || b != currentBuild() {
		t.Errorf("got %+v, %v, want %+v", b, err, currentBuild())
	}
}

func TestHelpHasPurposeThenCommandsThenRules(t *testing.T) {
	help := runCLI(t, program{}, "--help").wantSuccess().stdout
	rest := help
	for _, part := range []string{
		"find and call each other", "'muster demo'", "Release a version:\n  rollout", "Flags:", "Exit status:",
	} {
		var found bool
		if _, rest, found = strings.Cut(rest, part); !found {
			t.Fatalf("want %q after the earlier parts:\n%s", part, help)
		}
	}
	if got := runCLI(t, program{}, "discover --help").wantSuccess().stdout; strings.Contains(got, commonRules) {
		t.Errorf("want the common rules only in the help of muster itself:\n%s", got)
	}
}
