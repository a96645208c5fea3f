package main

import (
	nethttp "net/http"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/musterhq/muster/api"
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
	run(t, addr, "policy payments").wantError(exitNotFound, "policy not found")
	run(t, addr, "split payments").wantError(exitNotFound)
	run(t, addr, "register payments --address 127.0.0.1 --port 1 --meta version=2.9").wantSuccess()
	setFile("split: {2.10: 0}\ntimeout: 5s").wantSuccess()
	setFile("").wantError(exitUsage, "single document")
	setFile("retries: 1\n---\nretries: 2").wantError(exitUsage, "line 3", "more than one YAML document")
	setFile("retries: 1\nretries: 2").wantError(exitUsage, "retries")
	setFile("timout: 1s").wantError(exitUsage, "timout: unknown field")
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
	wantWarning("split payments --clear 2.9=0", "traffic will be sent to them anyway")
	run(t, addr, "policy").want(exitOK, `
SERVICE   TIMEOUT  TRY TIMEOUT  RETRIES  ROUTES  AUTO ROLLOUT  SPLIT
payments  5s       -            -        0       -             2.9=0%
`)
	wantWarning("policy payments --delete", "the split 2.9=0% was removed")
	run(t, addr, "why payments").wantOutput("the traffic share for version 2.10 was set to 0%",
		"the traffic share for version 3 was set to 2.5%", "the policy was deleted")
}

func TestPolicyFileKeepsAnOmittedSplit(t *testing.T) {
	addr, file := serveCluster(t), filepath.Join(t.TempDir(), "policy.yaml")
	run(t, addr, "split payments 2=0").wantSuccess()
	for _, step := range []struct{ file, want string }{
		{"retries: 1", "split:\n  \"2\": 0\nretries: 1\n"},
		{"service: Payments\nsplit: {3: 5}", "split:\n  \"3\": 5\n"},
		{"split: {}\nretries: 2", "retries: 2\n"},
	} {
		testutil.WriteFile(t, file, step.file)
		run(t, addr, "policy payments -f", file).wantSuccess()
		run(t, addr, "policy payments").want(exitOK, step.want)
	}

	testutil.WriteFile(t, file, "service: shop")
	run(t, addr, "policy payments -f", file).wantError(exitUsage, "shop")
}

func TestSplitSuggestsClearOnlyIfAnotherVersionCanTakeOver(t *testing.T) {
	addr := serveCluster(t)
	startVersion(t, addr, "1")
	run(t, addr, "split payments 2=0").wantSuccess()
	r := run(t, addr, "split payments 1=0")
	r.wantError(exitConflict, "deploy an instance of another version")
	if strings.Contains(r.stderr, "--clear") {
		t.Errorf("got %q, want no hint to use --clear, which would fail too", r.stderr)
	}

	startVersion(t, addr, "2")
	run(t, addr, "split payments 1=0").wantError(exitConflict, "--clear")
	run(t, addr, "split payments --clear 1=0").wantSuccess()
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

// startVersion registers an instance of payments with the ID "v" and the version.
func startVersion(t *testing.T, addr, version string) {
	t.Helper()
	run(t, addr, "register payments --address 127.0.0.1 --port "+version+" --id v"+version+" --meta version="+version).
		wantSuccess()
}

// serveRollout returns the URL of a registry in which version 2 of payments is the canary, and version 1 the baseline.
func serveRollout(t *testing.T) string {
	t.Helper()
	addr := serveCluster(t)
	startVersion(t, addr, "1")
	run(t, addr, "rollout enable Payments").
		want(exitOK, "automatic rollouts are enabled for payments with a duration of 4m\naccepted versions: 1\n")
	startVersion(t, addr, "2")
	return addr
}

// wantHint expects success, and a text on the standard error.
func (r result) wantHint(text string) {
	r.t.Helper()
	if !strings.Contains(r.wantSuccess().stderr, text) {
		r.t.Errorf("got the hints %q, want %q", r.stderr, text)
	}
}

const firstStepOf2 = "payments 2 is receiving 5% of traffic (4m rollout, step 1 of 2)\n"

func TestRolloutArguments(t *testing.T) {
	addr := serveCluster(t)
	for _, wrong := range []string{
		"", "payments 2", "enable", "enable payments --duration 0", "enable payments --duration 9s",
		"enable payments --duration 25h", "status", "status payments 2 3", "abort payments", "promote payments",
		"retry payments",
	} {
		run(t, addr, "rollout "+wrong).wantError(exitUsage)
	}
	run(t, addr, "rollout status payments", "").wantError(exitUsage) // A variable of the script is not set.
	for _, line := range []string{"status payments", "status payments 2", "abort payments 2", "retry payments 2"} {
		run(t, addr, "rollout "+line).wantError(exitNotFound, "'muster rollout enable payments'")
	}
	run(t, addr, "rollout disable payments").wantError(exitNotFound, "neither instances nor a policy")
}

func TestRolloutEnableAndDisable(t *testing.T) {
	addr := serveRollout(t)
	run(t, addr, "rollout enable paymnets").wantHint("paymnets has no instances")
	run(t, addr, "rollout status paymnets").wantError(exitNotFound, "no healthy instance")
	run(t, addr, "register orders --address 127.0.0.1 --port 1").wantSuccess()
	run(t, addr, "rollout enable orders").wantHint("--meta version=VERSION")

	// Another duration does not accept the canary.
	run(t, addr, "rollout enable payments --duration 1h").wantOutput("a duration of 1h\naccepted versions: 1\n")
	run(t, addr, "rollout enable payments").wantOutput("a duration of 1h\n")
	run(t, addr, "services").wantOutput("ROLLOUT", "2 at 5%")
	run(t, addr, "rollout disable payments").wantHint(`version "2" has not passed a rollout`)
	wantNoWrite(t, addr, "", func() {
		run(t, addr, "rollout disable payments").want(exitOK, "automatic rollouts are disabled for payments\n")
	})
	enabled := run(t, addr, "rollout enable payments")
	enabled.wantOutput("accepted versions: 1, 2\n")
	enabled.wantHint("2 versions are running")
}

func TestRolloutActions(t *testing.T) {
	addr := serveRollout(t)
	run(t, addr, "rollout abort payments 1").wantError(exitConflict)
	run(t, addr, "rollout promote payments 3").wantError(exitNotFound, "version=3")
	for range 2 {
		run(t, addr, "rollout abort payments 2").wantOutput("payments 2 was rolled back:\n  aborted manually\n")
	}
	run(t, addr, "rollout retry payments 2").wantOutput(firstStepOf2)
	run(t, addr, "rollout promote payments 2").wantOutput("payments 2 was promoted:\n")
	run(t, addr, "rollout retry payments 2").wantError(exitConflict)
	run(t, addr, "rollout abort payments 2").wantOutput("payments 2 was rolled back")

	var stages []string
	for _, tr := range transitionsOf(t, addr, "payments") {
		if tr.Rollout != nil && tr.By != nil && strings.Contains(tr.By.UserAgent, "@") {
			stages = append(stages, tr.Rollout.Stage)
		}
	}
	slices.Reverse(stages)
	want := []string{"started", "rolled_back", "retried", "started", "promoted", "rolled_back"}
	if !slices.Equal(stages, want) {
		t.Errorf("the history names user@host for the stages %q, want %q", stages, want)
	}

	run(t, addr, "deregister payments v1").wantSuccess()
	run(t, addr, "rollout abort payments 2").wantOutput("warning: version 2 is still receiving traffic")
	run(t, addr, "deregister payments v2").wantSuccess()
	run(t, addr, "rollout retry payments 2").wantOutput("payments 2 is no longer rejected")
}

// test/mesh has the signals, and node/rollout the verdicts.
//
// Slow: the command polls the rollout over real sockets, which rule out virtual time.
func TestRolloutStatusFollowsItsVersion(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		meanwhile string
		status    int
		text      string
	}{
		"promoted": {"rollout promote payments 2", exitOK, "payments 2 was promoted"},
		"aborted":  {"rollout abort payments 2", exitFailed, "manually\nto try this version again, run"},
		"disabled": {"rollout disable payments", exitNotFound, "automatic rollouts are disabled"},
		"superseded": {
			"register payments --address 127.0.0.1 --port 3 --meta version=3",
			exitFailed, "payments 2 was rolled back:\n  superseded by version 3",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			addr := serveRollout(t)
			// --timeout limits only the wait for the version to appear.
			commands := []*command{
				start(t, addr, "rollout status payments"), start(t, addr, "rollout status payments 2 --timeout 900ms"),
			}
			for _, c := range commands {
				c.stdout.waitForAll(t, firstStepOf2)
			}
			run(t, addr, test.meanwhile).wantSuccess()
			for _, c := range commands {
				c.wantStatus(test.status)
				if output := c.stdout.String() + c.stderr.String(); !strings.Contains(output, test.text) {
					t.Errorf("want %q in\n%s", test.text, output)
				}
			}
		})
	}
}

// Slow: see [TestRolloutStatusFollowsItsVersion].
func TestRolloutStatusWaitsForTheVersionToAppear(t *testing.T) {
	t.Parallel()
	addr := serveRollout(t)
	run(t, addr, "rollout status payments 3 --timeout 500ms").wantError(exitTimeout, "version=3", "--timeout")

	// A script must not go back to an accepted version that no longer starts.
	run(t, addr, "deregister payments v1").wantSuccess()
	run(t, addr, "rollout status payments 1 --timeout 500ms").wantError(exitTimeout, "version=1")
	startVersion(t, addr, "1")
	run(t, addr, "rollout status payments 1").wantOutput("payments 1 was accepted")

	c := start(t, addr, "rollout status payments 3 --timeout 1m")
	c.stderr.waitFor(t, "waiting for a healthy instance")
	startVersion(t, addr, "3")
	run(t, addr, "rollout promote payments 3").wantSuccess()
	c.wantStatus(exitOK)
}

// A pipeline starts the command right after the new instances, which may be during an outage.
//
// Slow: see [TestRolloutStatusFollowsItsVersion].
func TestRolloutStatusWaitsThroughAnOutageBeforeTheRollout(t *testing.T) {
	t.Parallel()
	for name, outage := range map[string]nethttp.HandlerFunc{
		"no response": func(nethttp.ResponseWriter, *nethttp.Request) { panic(nethttp.ErrAbortHandler) },
		"no leader":   problemHandler(t, api.NewProblem(api.CodeNoLeader, "no leader")),
		"bad gateway": func(w nethttp.ResponseWriter, _ *nethttp.Request) { w.WriteHeader(nethttp.StatusBadGateway) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			node, err := url.Parse(serveRollout(t))
			if err != nil {
				t.Fatal(err)
			}
			var isOver atomic.Bool
			addr := serveHandler(t, func(w nethttp.ResponseWriter, r *nethttp.Request) {
				if isOver.Load() {
					httputil.NewSingleHostReverseProxy(node).ServeHTTP(w, r)
				} else {
					outage(w, r)
				}
			})
			c := start(t, addr, "rollout status payments 1 --timeout 1m")
			c.stderr.waitFor(t, "waiting for the cluster: ")
			isOver.Store(true)
			c.wantStatus(exitOK)
		})
	}
}

// Slow: see [TestRolloutStatusFollowsItsVersion].
func TestRolloutStatusReportsAnOutageThatOutlastsItsTimeout(t *testing.T) {
	t.Parallel()
	addr := serveProblem(t, api.NewProblem(api.CodeNoLeader, "n1 knows no leader"))
	run(t, addr, "rollout status payments 2 --timeout 500ms").wantError(exitNoLeader, "muster: n1 knows no leader")
}

func TestRolloutStatusDoesNotWaitAfterARefusal(t *testing.T) {
	unauthorized := serveProblem(t, api.NewProblem(api.CodeUnauthorized, "unknown token"))
	run(t, unauthorized, "rollout status payments 2 --timeout 1h").wantError(exitDenied, "unknown token")
	addr := serveCluster(t)
	run(t, addr, "rollout status payments 2 --timeout 1h").wantError(exitNotFound, "payments")
	run(t, addr, "rollout status pay_ments! 2 --timeout 1h").wantError(exitUsage, "pay_ments!")
}

// A pipeline stops the instances of a version after the exit status 1.
func TestInterruptedRolloutStatusChangesNothingAndIsNoRejection(t *testing.T) {
	addr := serveRollout(t)
	wantNoWrite(t, addr, "", func() {
		following, waiting := start(t, addr, "rollout status payments 2"), start(t, addr, "rollout status payments 3")
		following.stdout.waitFor(t, firstStepOf2)
		waiting.stderr.waitFor(t, "waiting for")
		for _, c := range []*command{following, waiting} {
			c.stop(exitTimeout)
			c.stderr.waitFor(t, "the rollout is not affected")
		}
	})
}

func TestOnlyARollbackHasItsExitStatus(t *testing.T) {
	addr := serveProblem(t, api.NewProblem(api.CodeDiskFull, "the disk is full"))
	run(t, addr, "services").wantError(exitFailed, "the disk is full")
	for _, line := range []string{"payments 2", "payments", "payments -o json"} {
		run(t, addr, "rollout status "+line).wantError(exitTimeout, "the disk is full")
	}
}

func TestRolloutStatusAsJSON(t *testing.T) {
	addr := serveRollout(t)
	run(t, addr, "rollout status payments -o json").wantOutput(`"state": "running"`, `"share": 5`, `"step": 1`)
	run(t, addr, "rollout status payments 1 -o json").wantOutput(`"state": "skipped"`, `"code": "already_running"`)
	run(t, addr, "rollout abort payments 2").wantSuccess()
	latest := run(t, addr, "rollout status payments -o json")
	latest.wantOutput(`"code": "aborted"`)
	run(t, addr, "rollout status payments 2 -o json").want(exitFailed, latest.stdout)
}

func TestSkippedVersionIsNeverCalledPromoted(t *testing.T) {
	addr := serveCluster(t)
	run(t, addr, "rollout enable payments").wantOutput("accepted versions: none")
	startVersion(t, addr, "1")
	for _, line := range []string{"status payments", "status payments 1", "promote payments 1"} {
		run(t, addr, "rollout "+line).wantOutput("payments 1 was accepted without a baseline comparison:\n")
	}
	run(t, addr, "services").wantOutput("1 accepted (rollout skipped)")
	run(t, addr, "why payments").wantOutput("payments 1 accepted without a baseline comparison")
}

func TestServiceHasEitherASplitOrAutomaticRollouts(t *testing.T) {
	addr := serveRollout(t)
	for _, line := range []string{"split payments 2=0", "split payments --clear 2=50"} {
		run(t, addr, line).wantError(exitConflict, "'muster rollout abort payments VERSION'")
	}
	for _, line := range []string{"split payments", "split payments --clear"} {
		r := run(t, addr, line)
		r.wantOutput("rest:95%")
		r.wantHint("managed by automatic rollouts")
	}

	run(t, addr, "rollout disable payments").wantSuccess()
	run(t, addr, "split payments 2=0").wantSuccess()
	run(t, addr, "rollout enable payments").wantError(exitConflict, "'muster split payments --clear'")
}

func TestPolicyFilesKeepAutomaticRollouts(t *testing.T) {
	addr, file := serveRollout(t), filepath.Join(t.TempDir(), "policy.yaml")
	wantRollout := func(policy string) {
		t.Helper()
		run(t, addr, "policy payments").want(exitOK, "auto_rollout: \"4m\"\n"+policy)
		run(t, addr, "rollout status payments -o json").wantOutput(`"state": "running"`)
	}
	testutil.WriteFile(t, file, "retries: 1")
	run(t, addr, "policy payments -f", file).wantSuccess()
	wantRollout("retries: 1\n")

	const applied = "owner: shop\npolicies: {payments: {retries: 2}}"
	applyText(t, addr, applied, "").wantOutput("retries: 1 -> 2\n")
	wantNoWrite(t, addr, "", func() { applyText(t, addr, applied, "").wantOutput("0 changes") })
	wantRollout("retries: 2\n")

	run(t, addr, "policy payments --delete").wantHint("automatic rollouts are still enabled")
	wantRollout("")

	applyText(t, addr, "owner: shop\npolicies: {payments: {auto_rollout: 0}}", "").wantOutput(`auto_rollout: "4m" ->`)
	run(t, addr, "rollout status payments").wantError(exitNotFound, "disabled")
}

func TestRestoreKeepsARejection(t *testing.T) {
	addr, path := serveRollout(t), filepath.Join(t.TempDir(), "backup.snapshot")
	run(t, addr, "rollout abort payments 2").wantSuccess()
	run(t, addr, "snapshot save "+path).wantSuccess()
	addr = serveCluster(t)
	if r := run(t, addr, "snapshot restore "+path).wantSuccess(); r.stderr != "" {
		t.Errorf("got the hints %q, want none", r.stderr)
	}
	run(t, addr, "rollout status payments 2").wantError(exitFailed, "rolled back")
	run(t, addr, "rollout disable payments").wantError(exitConflict, "muster rollout promote payments 2")
}

func TestEndOfMaintenanceWaitsForTheVerdict(t *testing.T) {
	for _, target := range []string{"payments v2", "--host 127.0.0.1"} {
		for action, want := range map[string]int{"promote": exitOK, "abort": exitFailed} {
			t.Run(target+" "+action, func(t *testing.T) {
				t.Parallel()
				addr := serveRollout(t)
				run(t, addr, "maintenance "+target+" on").wantSuccess()
				off := start(t, addr, "maintenance "+target+" off")
				off.stdout.waitFor(t, "payments 2 is receiving")
				run(t, addr, "rollout "+action+" payments 2").wantSuccess()
				off.wantStatus(want)
				if again := run(t, addr, "maintenance "+target+" off"); again.status != want {
					t.Errorf("the second run has the exit status %d, want %d", again.status, want)
				}
				run(t, addr, "maintenance payments v1 off").wantSuccess()
			})
		}
	}
}

func TestEndOfMaintenanceFailsWithoutEvidence(t *testing.T) {
	t.Parallel()
	addr := serveRollout(t)
	run(t, addr, "register payments --address 127.0.0.2 --port 1 --id empty --meta version=").wantSuccess()
	run(t, addr, "register payments --address 127.0.0.3 --port 1 --id new --meta version=3 --check-tcp").wantSuccess()
	run(t, addr, "maintenance payments v2 on").wantSuccess()
	run(t, addr, "deregister payments v2").wantSuccess()
	for line, want := range map[string]int{
		"payments v2 off --timeout 1s": exitTimeout,
		"payments empty off":           exitFailed, "--host 127.0.0.2 off": exitFailed,
		"payments new off --timeout 1s": exitTimeout,
	} {
		if r := run(t, addr, "maintenance "+line); r.status != want {
			t.Errorf("%s: got the exit status %d and %q, want %d", line, r.status, r.stderr, want)
		}
	}
}

func TestEndOfMaintenanceWaitsForARestart(t *testing.T) {
	t.Parallel()
	addr := serveRollout(t)
	run(t, addr, "rollout abort payments 2").wantSuccess()
	run(t, addr, "maintenance payments v2 on").wantSuccess()
	run(t, addr, "deregister payments v2").wantSuccess()
	off := start(t, addr, "maintenance payments v2 off")
	off.stderr.waitFor(t, "waiting for a registration of payments v2")
	startVersion(t, addr, "2")
	off.wantStatus(exitFailed)
}

func TestEndOfHostMaintenanceNeedsToReadTheRollout(t *testing.T) {
	m := startSecureMesh(t)
	m.operator("register shop --id old --address 127.0.0.1 --port 1 --meta version=1").wantSuccess()
	m.operator("rollout enable shop").wantSuccess()
	token := m.token("--write _hosts")
	run(t, m.addr, "maintenance --host 127.0.0.1 off"+token).wantSuccess()
	m.operator("register shop --id new --address 127.0.0.1 --port 2 --meta version=2").wantSuccess()
	r := run(t, m.addr, "maintenance --host 127.0.0.1 off -o json"+token)
	if r.status != exitDenied || strings.Contains(r.stdout+r.stderr, "shop") {
		t.Errorf("got the exit status %d and %q, want a refusal without the name", r.status, r.stdout+r.stderr)
	}
}

func TestDoctorNamesInstancesWithoutAValidVersion(t *testing.T) {
	m := startSecureMesh(t)
	m.operator("register shop --id old --address 127.0.0.1 --port 1 --meta version=1").wantSuccess()
	m.operator("rollout enable shop").wantSuccess()
	m.operator("register shop --id none --address 127.0.0.1 --port 2").wantSuccess()
	m.operator("doctor").wantOutput("without a rollout: none")
	m.operator("register shop --id empty --address 127.0.0.1 --port 3 --meta version=").wantSuccess()
	m.operator("doctor").wantOutput("not printable: empty")
	m.operator("rollout disable shop").wantHint("not printable will receive traffic")
	m.operator("rollout enable shop").wantHint("will be treated as rejected")
}

// Muster can't tell a machine that returns with an old version from going back on purpose.
func TestDoctorNamesAnOldVersionThatReturns(t *testing.T) {
	m := startSecureMesh(t)
	const startOld = "register shop --id old --address 127.0.0.1 --port 1 --meta version=1"
	const finished = "no splits or rollouts need attention"
	m.operator(startOld).wantSuccess()
	m.operator("rollout enable shop").wantSuccess()
	m.operator("register shop --id new --address 127.0.0.1 --port 2 --meta version=2").wantSuccess()
	m.operator("doctor").wantOutput(finished)
	m.operator("rollout promote shop 2").wantSuccess()
	m.operator("deregister shop old").wantSuccess()
	m.operator("doctor").wantOutput(finished)

	m.operator(startOld).wantSuccess()
	m.operator("doctor").wantOutput("versions are serving traffic: 1, 2", "muster rollout abort shop")
	m.operator("rollout abort shop 1").wantSuccess()
	m.operator("doctor").wantOutput("no traffic: old (version 1)", "muster rollout retry shop 1")
	m.operator("deregister shop new").wantSuccess()
	m.operator("doctor").wantOutput("shop: degraded: all traffic is going to a rejected version: 1", "Check shop first")
}
