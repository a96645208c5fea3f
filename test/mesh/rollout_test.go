package mesh

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/fakeservice"
)

// awaitRollout returns the rollout as soon as it has reached a step, or has ended.
func (e environment) awaitRollout(t *testing.T, step int) (r api.Rollout) {
	t.Helper()
	client, err := apiclient.New(e.cluster.URLs()...)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	testutil.Eventually(t, 10*time.Minute, func() error {
		response, err := apiclient.Do(t.Context(), client, apiclient.GetRollout(service))
		if r = response.Body; r.State.Active() && r.Step < step {
			time.Sleep(200 * time.Millisecond)
			return fmt.Errorf("the rollout is %+v", r)
		}
		return err
	})
	return r
}

// follow starts muster rollout, and waits until it shows a step.
func (e environment) follow(t *testing.T, args ...string) (*exec.Cmd, *testutil.LogBuffer) {
	t.Helper()
	cmd, output := e.muster(t, append([]string{"rollout", service}, args...)...)
	start(t, cmd)
	awaitOutput(t, output, "%: waiting for")
	return cmd, output
}

func TestOnlyCtrlCAbortsARollout(t *testing.T) {
	e := newEnvironment(t)
	e.startCanary(good)
	for _, test := range []struct {
		args   []string
		signal syscall.Signal
		status int
		state  registry.RolloutState
	}{
		{[]string{"2"}, syscall.SIGKILL, -1, registry.RolloutRunning},
		{[]string{"2"}, syscall.SIGTERM, 8, registry.RolloutRunning},
		{nil, syscall.SIGINT, 8, registry.RolloutRunning},
		{[]string{"2"}, syscall.SIGINT, 1, registry.RolloutRolledBack},
	} {
		cmd, output := e.follow(t, test.args...)
		_ = cmd.Process.Signal(test.signal)
		_ = cmd.Wait()
		status, state := cmd.ProcessState.ExitCode(), e.awaitRollout(t, 0).State
		if status != test.status || state != test.state {
			t.Errorf("%+v: got the status %d and the state %s:\n%s", test, status, state, output)
		}
	}
}

// startVisitors starts a proxy, and plain HTTP calls to its ingress port.
func (e environment) startVisitors(t *testing.T) *load {
	address := testutil.FreeAddress(t)
	proxy, log := e.muster(t, "proxy", "--listen", testutil.FreeAddress(t), "--ingress", address+"="+service)
	start(t, proxy)
	awaitOutput(t, log, "the proxy is ready")
	transport := &http.Transport{
		MaxIdleConnsPerHost: 20,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, address)
		},
	}
	return startLoadWith(t, transport, transport.CloseIdleConnections, e.callsPerSecond)
}

const lastStep = 4

func TestRolloutsSurviveKills(t *testing.T) {
	if os.Getenv("MUSTER_ROLLOUTS") == "" {
		t.Skip("takes minutes; run scripts/long.sh releases")
	}
	run := func(name string, b fakeservice.Behavior, fromStep int) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			newEnvironment(t).rollOutWithKills(t, b, fromStep)
		})
	}
	run("good", good, lastStep)
	run("slow", slow, 1)
	for step := 1; step <= lastStep; step++ {
		run(fmt.Sprintf("a tenth fails from step %d", step), failing, step)
	}
}

// rollOutWithKills rolls out a version that is good until a step, and then has a behavior.
func (e environment) rollOutWithKills(t *testing.T, b fakeservice.Behavior, fromStep int) {
	isGood := b == good
	b.Version = "2"
	loads := map[string]*load{"Go": e.startLoad(t), "ingress": e.startVisitors(t)}
	if cmd, output := e.muster(t, "rollout", service, "2", "--detach", "--step-time", "20s"); cmd.Run() != nil {
		t.Fatalf("muster rollout: %s", output)
	}
	canary := e.startCanary(good)
	watcher, output := e.follow(t) // It only shows, and must outlast the nodes.
	began := time.Now()

	for step := 1; step <= fromStep; step++ {
		e.awaitRollout(t, step)
		for _, i := range canary {
			if step == fromStep && i.SetBehavior(b) != nil {
				t.Fatal("an instance of the canary has ended")
			}
		}
		e.killEverything(t)
		if r := e.awaitRollout(t, 0); r.Step != step || !r.State.Active() {
			t.Fatalf("after the kills in step %d, the rollout is %+v", step, r)
		}
	}

	e.awaitRollout(t, lastStep+1)
	_ = watcher.Wait()
	t.Logf("after %s and %d calls at the new version:\n%s",
		time.Since(began).Round(time.Second), countCalls(canary), output)
	status, version := 1, ""
	if isGood {
		status, version = 0, "2"
	}
	if got := watcher.ProcessState.ExitCode(); got != status {
		t.Errorf("got the status %d, want %d", got, status)
	}
	for name, l := range loads {
		l.await(e.callsPerSecond)
		if got := l.versions(100); got[version] != 100 {
			t.Errorf("%s: at the end, these versions respond: %v", name, got)
		}
		l.stop()
		if b.FailedShare == 0 {
			l.requireNoFailure()
		}
		t.Logf("%s: %s", name, l)
	}
}

// killEverything kills a command that has joined the rollout, then the leader, and then all nodes.
func (e environment) killEverything(t *testing.T) {
	job, _ := e.follow(t, "2")
	_ = job.Process.Kill()

	leader := e.cluster.Leader()
	nodes := append(e.cluster.Others(leader), leader)
	leader.Kill()
	time.Sleep(7 * time.Second) // The next leader takes a reading.
	for _, node := range e.cluster.Others(leader) {
		node.Kill()
	}
	time.Sleep(2 * e.ttl)
	for _, node := range nodes {
		node.Start()
	}
	e.cluster.AwaitReady()
}
