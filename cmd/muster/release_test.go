package main

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/cmd/muster/cli"
	"github.com/musterhq/muster/internal/testutil"
)

func TestPolicyAndSplit(t *testing.T) {
	addr, file := serveCluster(t), filepath.Join(t.TempDir(), "policy.yaml")
	setFile := func(text string) result {
		testutil.WriteFile(t, file, text)
		return run(t, addr, "policy Payments -f", file)
	}
	wantWarning := func(line, words string) {
		t.Helper()
		if r := run(t, addr, line).wantSuccess(); !strings.Contains(r.stderr, words) {
			t.Errorf("%s: got %q, want %q", line, r.stderr, words)
		}
	}
	run(t, addr, "policy payments").wantError(exitNotFound, "has none")
	run(t, addr, "split payments").wantError(exitNotFound)
	run(t, addr, "register payments --address 127.0.0.1 --port 1 --meta version=2.9").wantSuccess()
	setFile("split: {2.10: 0}\ntimeout: 5s").wantSuccess()
	setFile("").wantError(exitUsage, "one document")
	setFile("retries: 1\n---\nretries: 2").wantError(exitUsage, "one document")
	setFile("retries: 1\nretries: 2").wantError(exitUsage, "retries")
	setFile("timout: 1s").wantError(exitUsage, "timout: is not a known field")
	for _, wrong := range []string{"3", "3=", "3=-1", "3=NaN", "3=0.001", "3=101", "3=1 3=2", "3=60 4=60"} {
		run(t, addr, "split payments "+wrong).wantError(exitUsage)
	}
	wantWarning("split payments 3=2.5%", `"3" has no healthy instance`)
	const policy = "split:\n  \"2.10\": 0\n  \"3\": 2.5\ntimeout: \"5s\"\n"
	run(t, addr, "policy payments").want(exitOK, policy)
	setFile(policy).wantSuccess()
	reportCalls(t, addr,
		`{"from": "a", "to": "payments", "period": "10s", "count": 9, "tries": [{"version": "2.9", `+
			`"result": "success", "count": 9}]}`)
	run(t, addr, "split payments").want(exitOK, `
VERSION  SHARE       HEALTHY  TRIES  MEASURED  FAILED  P99
2.10     0%          0        -      -         -       -
2.9      rest:97.5%  1        9      100%      0%      -
3        2.5%        0        -      -         -       -
`)
	run(t, addr, "split payments --clear 2.9=0").wantError(exitConflict, "every running version")
	run(t, addr, "register payments --address 127.0.0.1 --port 2 --id sick").wantSuccess()
	run(t, addr, "health payments sick unhealthy").wantSuccess()
	wantWarning("split payments --clear 2.9=0", "still get calls")
	run(t, addr, "policy").want(exitOK, `
SERVICE   TIMEOUT  TRY TIMEOUT  RETRIES  ROUTES  SPLIT
payments  5s       -            -        0       2.9=0%
`)
	wantWarning("policy payments --delete", "the split 2.9=0% is removed")
	run(t, addr, "why payments").wantOutput("the share of version 2.10 was set to 0%",
		"the share of version 3 was set to 2.5%", "the policy was deleted")
}

func TestRouteWithoutTimeoutIsStored(t *testing.T) {
	addr := serveCluster(t)
	file := filepath.Join(t.TempDir(), "policy.yaml")
	const shown = "routes:\n  - prefix: \"/events\"\n    timeout: \"0s\"\n"
	for _, text := range []string{
		"routes: [{prefix: /events, timeout: 0}]",
		"routes: [{prefix: /events, timeout: 0s}]",
		shown,
	} {
		testutil.WriteFile(t, file, text)
		run(t, addr, "policy payments -f", file).wantSuccess()
		run(t, addr, "policy payments").want(exitOK, shown)
	}
}

func TestRolloutArguments(t *testing.T) {
	addr := serveCluster(t)
	for _, wrong := range []string{
		"2 --steps 0,5", "2 --steps 50,25", "2 --steps 100", "2 --min-calls 0", "2 --step-time -1s",
		"2 --max-wait 999h", "2 --abort", "2 3", "--detach", "--abort --steps 5",
	} {
		run(t, addr, "rollout payments "+wrong).wantError(exitUsage)
	}
	run(t, addr, "rollout payments").wantError(exitNotFound, "has had none")
	run(t, addr, "rollout payments --abort").wantError(exitNotFound)
}

// test/mesh has the signals, and node/rollout the verdicts.
//
// Slow: the command polls the rollout over real sockets, which rule out virtual time.
func TestRolloutCommands(t *testing.T) {
	t.Parallel()
	addr := serveCluster(t)
	wantOutput := func(line string, status int, texts ...string) {
		t.Helper()
		r := run(t, addr, line)
		for _, text := range texts {
			if r.status != status || !strings.Contains(r.stdout+r.stderr, text) {
				t.Errorf("%s: got the status %d, want %d and %q in:\n%s%s",
					line, r.status, status, text, r.stdout, r.stderr)
			}
		}
	}
	run(t, addr, "register payments --address 127.0.0.1 --port 1 --meta version=1").wantSuccess()
	wantOutput("rollout Payments 1", exitOK, "payments 1 was promoted") // Names ignore case.
	wantOutput("rollout payments --abort", exitConflict, "no version that it has replaced")

	wantOutput("rollout payments 2 --detach --steps 10,100", exitOK, "waits for its instances")
	wantOutput("rollout payments 2 --detach --steps 20", exitOK, "keeps its settings")
	wantOutput("rollout payments -o json", exitOK, `"state": "waiting"`, `"share": 0`)
	for _, refused := range []string{"rollout payments 3", "split payments 2=50", "split payments --clear"} {
		wantOutput(refused, exitConflict, "'muster rollout payments --abort'")
	}

	run(t, addr, "register payments --address 127.0.0.1 --port 2 --meta version=2").wantSuccess()
	c := start(t, addr, "rollout payments 2")
	c.stdout.waitFor(t, "step 1 of 2, 10%: waiting for 200 successful calls (0 so far)")
	c.stop(cli.ExitTimeout) // Only Ctrl-C aborts.
	wantOutput("services", exitOK, "ROLLOUT", "2 at 10%")
	wantOutput("split payments 3=0", exitOK, "2=10% 3=0%")
	run(t, addr, "policy payments").want(exitOK, "split:\n  \"3\": 0\n")

	for range 2 {
		wantOutput("rollout payments --abort", exitOK, "payments 2 was rolled back")
	}
	wantOutput("rollout payments", exitFailed, "aborted on request")
	wantOutput("rollout payments -o json", exitOK, `"code": "aborted"`)
	wantOutput("why payments", exitOK, "payments 2 began its rollout", "payments 2 rolled back: aborted on request")
	var stages []string
	for _, tr := range transitionsOf(t, addr, "payments") {
		if tr.Rollout != nil && tr.Rollout.Version == "2" && tr.By != nil && strings.Contains(tr.By.UserAgent, "@") {
			stages = append(stages, tr.Rollout.Stage)
		}
	}
	if want := []string{"rolled_back", "started"}; !slices.Equal(stages, want) {
		t.Errorf("the history names user@host for the stages %q, want %q", stages, want)
	}
	wantOutput("split payments --clear", exitOK, "is 2=0% (")
	wantOutput("policy payments --delete", exitOK, "the shares from rollouts stay: 2=0%")
	run(t, addr, "policy payments").want(exitOK, "service: \"payments\"\n")

	// The last line of a pipeline comes after the rollback.
	c = start(t, addr, "rollout payments 2")
	c.stderr.waitFor(t, "another attempt")
	c.stdout.waitFor(t, "with steps of 10%, 90%")
	c.stop(cli.ExitTimeout)
	run(t, addr, "deregister payments 127.0.0.1:1").wantSuccess()
	wantOutput("rollout payments --abort", exitOK, "2 still gets calls")

	wantOutput("rollout paymnets 2 --detach", exitOK, "paymnets has no instances")
	wantOutput("rollout payments 4 --max-wait 1ms", cli.ExitTimeout, "do not fit", "4 was undecided",
		"no healthy instance with the metadata version=4")
}

// A pipeline stops the instances of a version after the exit status 1.
func TestOnlyARollbackHasItsExitStatus(t *testing.T) {
	addr := serveProblem(t, api.NewProblem(api.CodeDiskFull, "the disk is full"))
	run(t, addr, "services").wantError(exitFailed, "the disk is full")
	for _, line := range []string{"payments 2", "payments 2 --detach", "payments", "payments --abort"} {
		run(t, addr, "rollout "+line).wantError(exitTimeout, "the disk is full")
	}
}

// Muster forgets a replaced version with its last instance, so one that returns gets calls.
func TestDoctorNamesAVersionThatStartsWithoutARollout(t *testing.T) {
	m := startSecureMesh(t)
	m.operator("register shop --address 127.0.0.1 --port 2 --meta version=2").wantSuccess()
	m.operator("rollout shop 2").wantOutput("promoted")
	m.operator("doctor").wantOutput("no release has been unfinished")

	m.operator("register shop --address 127.0.0.1 --port 1 --meta version=1").wantSuccess()
	m.operator("doctor").wantOutput("shop: the versions 1, 2 share the calls")
	m.operator("split shop 1=0").wantSuccess()
	m.operator("doctor").wantOutput("no release has been unfinished")
}
