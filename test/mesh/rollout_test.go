package mesh

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/fakeservice"
	"github.com/musterhq/muster/test/testcluster"
)

func isLongRun() bool { return os.Getenv("MUSTER_ROLLOUTS") != "" }

func (e environment) enableRollouts(t *testing.T) {
	t.Helper()
	e.run(t, "rollout", "enable", service, "--duration", "1m")
}

// afterVerdict is the step of a rollout that has ended.
const afterVerdict = 3

func stepOf(r api.Rollout) int {
	if r.Progress == nil {
		return afterVerdict
	}
	return r.Progress.Step
}

// awaitRollout returns the rollout of a version as soon as it has reached a step.
func (e environment) awaitRollout(t *testing.T, version string, step int) (r api.Rollout) {
	t.Helper()
	client, err := apiclient.New(e.cluster.URLs()...)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	testutil.Eventually(t, 5*time.Minute, func() error {
		response, err := apiclient.Do(t.Context(), client, apiclient.GetRollout(service, version))
		if r = response.Body; err == nil && stepOf(r) < step {
			time.Sleep(200 * time.Millisecond)
			return fmt.Errorf("the rollout is %+v", r)
		}
		return err
	})
	return r
}

// follow starts muster rollout status for version 2, and waits until it shows the first step.
func (e environment) follow(t *testing.T) (*exec.Cmd, *testutil.LogBuffer) {
	t.Helper()
	cmd, output := e.muster(t, "rollout", "status", service, "2")
	start(t, cmd)
	awaitOutput(t, output, "5%")
	return cmd, output
}

// startVisitors starts a proxy, and plain HTTP calls to its ingress port.
func (e environment) startVisitors(t *testing.T) *load {
	address := testutil.FreeAddress(t)
	proxy, log := e.muster(t, "proxy", "--listen", testutil.FreeAddress(t), "--ingress", address+"="+service)
	start(t, proxy)
	awaitOutput(t, log, "proxy is ready")
	transport := &http.Transport{
		MaxIdleConnsPerHost: 20,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, address)
		},
	}
	return startLoadWith(t, transport, transport.CloseIdleConnections, e.callsPerSecond)
}

// startLoads starts calls through the SDK and through an ingress port.
func (e environment) startLoads(t *testing.T) map[string]*load {
	return map[string]*load{"SDK": e.startLoad(t), "ingress": e.startVisitors(t)}
}

// largestShare returns the largest share of the calls that one instance has handled in two seconds.
func (all *instances) largestShare() (largest float64) {
	totals, most := map[int64]int{}, map[int64]int{}
	for _, i := range all.started {
		counts := map[int64]int{}
		for _, call := range i.Calls() {
			period := call.At.Unix() / 2
			counts[period]++
			totals[period]++
			most[period] = max(most[period], counts[period])
		}
	}
	for period, total := range totals {
		if total >= 100 { // The first and the last period are incomplete.
			largest = max(largest, float64(most[period])/float64(total))
		}
	}
	return largest
}

func TestRolloutStatusChangesNothingWhenItIsStopped(t *testing.T) {
	e := newEnvironment(t)
	e.enableRollouts(t)
	e.startCanary(good)
	for _, signal := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM} {
		cmd, output := e.follow(t)
		_ = cmd.Process.Signal(signal)
		_ = cmd.Wait()
		status, state := cmd.ProcessState.ExitCode(), e.awaitRollout(t, "2", 1).State
		if status != 8 || state != registry.RolloutRunning {
			t.Errorf("%s: got the status %d and the state %s:\n%s", signal, status, state, output)
		}
	}
}

func TestRolloutOfBrokenVersionFailsNoGET(t *testing.T) {
	newEnvironment(t).rollOut(t, broken, 1, func(int) {})
}

func TestRolloutSurvivesKills(t *testing.T) {
	if !isLongRun() {
		t.Skip("takes minutes; run scripts/long.sh releases")
	}
	run := func(name string, b fakeservice.Behavior, fromStep int, kills ...func(environment)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := newEnvironment(t)
			e.rollOut(t, b, fromStep, func(step int) {
				for _, kill := range kills {
					if r := e.awaitRollout(t, "2", 1); stepOf(r) != step {
						t.Fatalf("before a kill in step %d, the rollout is %+v", step, r)
					}
					kill(e)
				}
			})
		})
	}
	killLeader := func(e environment) { e.killAndRestart(e.cluster.Leader()) }
	killAll := func(e environment) { e.killAndRestart(e.cluster.Nodes...) }
	run("good", good, 2, killLeader, killAll)
	run("slow", slow, 1, killLeader, killAll)
	// The verdict on these versions could come between two kills.
	for step := 1; step <= 2; step++ {
		run(fmt.Sprintf("broken from step %d, leader killed", step), broken, step, killLeader)
		run(fmt.Sprintf("broken from step %d, all killed", step), broken, step, killAll)
		run(fmt.Sprintf("a tenth fails from step %d, all killed", step), failing, step, killAll)
	}
}

// killAndRestart keeps nodes down for longer than the leases of the baseline.
func (e environment) killAndRestart(nodes ...*testcluster.Process) {
	for _, node := range nodes {
		node.Kill()
	}
	time.Sleep(2 * e.ttl)
	for _, node := range nodes {
		node.Start()
	}
	e.cluster.AwaitReady()
}

// rollOut starts version 2 beside the baseline, under load. The version is good until a step, and then has a behavior.
// inStep is called at the beginning of each step up to that one. The verdict must be right, and no GET may fail.
func (e environment) rollOut(t *testing.T, b fakeservice.Behavior, fromStep int, inStep func(step int)) {
	wantStatus, wantState, wantVersion := 1, registry.RolloutRolledBack, ""
	if b == good {
		wantStatus, wantState, wantVersion = 0, registry.RolloutPromoted, "2"
	}
	b.Version = "2"
	loads := e.startLoads(t)
	e.enableRollouts(t)
	baseline := slices.Clone(e.instances.running)
	canary := e.startCanary(good)
	watcher, output := e.follow(t) // It must outlast the nodes.

	var changed time.Time
	for step := 1; step <= fromStep; step++ {
		e.awaitRollout(t, "2", step)
		changed = time.Now()
		for _, i := range canary {
			if step == fromStep && i.SetBehavior(b) != nil {
				t.Fatal("an instance of the canary has ended")
			}
		}
		inStep(step)
	}
	r := e.awaitRollout(t, "2", afterVerdict)
	took := time.Since(changed)
	_ = watcher.Wait()
	if status := watcher.ProcessState.ExitCode(); status != wantStatus || r.State != wantState {
		t.Errorf("got the status %d and the state %s, want %d and %s:\n%s",
			status, r.State, wantStatus, wantState, output)
	}
	t.Logf("%s (%s) %s after step %d began; the canary got %d calls; the largest share of an instance was %.0f%%",
		r.State, r.Reason.Code, took.Round(time.Second), fromStep, countCalls(canary), 100*e.instances.largestShare())

	if r.State.Accepted() { // The deploy tool stops the old version, but not a rejected one.
		for _, i := range baseline {
			if err := i.Terminate(); err != nil {
				t.Errorf("%s: %v", i.ID, err)
			}
		}
	}
	for name, l := range loads {
		l.await(e.callsPerSecond)
		if got := l.versions(100); got[wantVersion] != 100 {
			t.Errorf("%s: at the end, these versions respond: %v", name, got)
		}
		l.stop()
		l.requireNoFailedGET()
		if b.FailedShare == 0 {
			l.requireNoFailure()
		}
		t.Logf("%s: %s", name, l)
	}
}

// startUnderRun starts an instance under muster run, and waits until it is healthy.
func (e environment) startUnderRun(t *testing.T, version string) *fakeservice.Instance {
	t.Helper()
	listen := testutil.FreeAddress(t)
	host, port, _ := net.SplitHostPort(listen)
	id := version + "-" + port
	line := []string{
		testcluster.Binary(t), "run", service, "--addr", e.addresses(),
		"--id", id, "--address", host, "--port", port, "--meta", "version=" + version, "--",
	}
	b := good
	b.Version = version
	e.instances.config = fakeservice.Config{Prefix: line, Listen: listen, Record: true, Behavior: b}
	i := e.instances.start()
	testutil.Eventually(t, time.Minute, func() error {
		cmd, output := e.muster(t, "discover", service)
		if err := cmd.Run(); err != nil || !strings.Contains(output.String(), id) {
			return fmt.Errorf("%s is not healthy: %s", id, output)
		}
		return nil
	})
	return i
}

// A rolling update replaces the next instance as soon as the previous one is healthy, whatever the rollout does.
func TestRolloutDoesNotDisturbDeploysThatDoNotWait(t *testing.T) {
	e := environment{cluster: testcluster.StartProcesses(t, 3), instances: &instances{t: t}, callsPerSecond: 100}
	var running [4]*fakeservice.Instance
	for n := range running {
		running[n] = e.startUnderRun(t, "1")
	}
	e.enableRollouts(t)
	loads := e.startLoads(t)

	for _, version := range []string{"2", "3"} {
		for n, i := range running {
			if err := i.Terminate(); err != nil {
				t.Fatal(err)
			}
			running[n] = e.startUnderRun(t, version)
			loads["SDK"].await(2 * e.callsPerSecond)
		}
	}
	deployed, versions := time.Now(), []string{"2"}
	if isLongRun() { // This verdict takes half a minute.
		versions = append(versions, "3")
	}
	for _, version := range versions {
		r := e.awaitRollout(t, version, afterVerdict)
		if !r.State.Accepted() {
			t.Errorf("version %s is not accepted: %s", version, r.Message)
		}
		t.Logf("%s after the deploys, version %s is %s (%s)",
			time.Since(deployed).Round(time.Second), version, r.State, r.Reason.Code)
	}

	for name, l := range loads {
		l.stop()
		l.requireNoFailure()
		t.Logf("%s: %s", name, l)
	}
	// At least three instances were running. With the cap of the first step, the last old one would get 95%.
	share := e.instances.largestShare()
	t.Logf("the largest share of an instance was %.0f%%", 100*share)
	if share > 0.6 {
		t.Error("an instance was overloaded")
	}
}
