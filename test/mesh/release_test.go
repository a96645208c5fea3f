package mesh

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/fakeservice"
	"github.com/musterhq/muster/test/testcluster"
)

// The behaviors of a new version.
var (
	good    = fakeservice.Behavior{Latency: latency}
	failing = fakeservice.Behavior{Latency: latency, FailedShare: 0.1}
	broken  = fakeservice.Behavior{FailedShare: 1}
	slow    = fakeservice.Behavior{Latency: 3 * latency}
)

func (e environment) addresses() string { return strings.Join(e.cluster.URLs(), ",") }

// muster returns a command for the cluster, and what it will print.
func (e environment) muster(t *testing.T, args ...string) (*exec.Cmd, *testutil.LogBuffer) {
	cmd, output := exec.CommandContext(t.Context(), testcluster.Binary(t), args...), new(testutil.LogBuffer)
	cmd.Env = append(os.Environ(), "MUSTER_ADDR="+e.addresses())
	cmd.Stdout, cmd.Stderr = output, output
	return cmd, output
}

// run runs a command that must succeed.
func (e environment) run(t *testing.T, args ...string) {
	t.Helper()
	if cmd, output := e.muster(t, args...); cmd.Run() != nil {
		t.Fatalf("muster %s: %s", strings.Join(args, " "), output)
	}
}

// startCanary starts two instances of version 2. The others have no version.
func (e environment) startCanary(b fakeservice.Behavior) []*fakeservice.Instance {
	b.Version = "2"
	// A killed canary stays in discovery.
	e.instances.config.Behavior, e.instances.config.Registration.TTL = b, time.Minute
	canary := []*fakeservice.Instance{e.instances.start(), e.instances.start()}
	e.instances.running = append(e.instances.running, canary...)
	return canary
}

// versions makes some calls at once, and counts the versions that respond.
func (l *load) versions(calls int) map[string]int {
	responded, counts := make(chan string), map[string]int{}
	for range calls {
		go func() {
			response, err := l.client.Get("http://" + service + "/version")
			if err != nil {
				responded <- err.Error()
				return
			}
			defer response.Body.Close()
			version, _ := io.ReadAll(response.Body)
			responded <- string(version)
		}()
	}
	for range calls {
		counts[<-responded]++
	}
	return counts
}

func TestSplitAppliesAtOnceAndSurvivesItsCanary(t *testing.T) {
	e := newEnvironment(t)
	l := e.startLoad(t)
	e.run(t, "split", service, "2=0")
	canary := e.startCanary(good)
	for range 2 {
		for share, version := range map[string]string{"2=0": "", "2=100": "2"} {
			e.run(t, "split", service, share)
			if got := l.versions(20); got[version] != 20 {
				t.Errorf("after the split %s, these versions have responded: %v", share, got)
			}
		}
	}
	e.run(t, "split", service, "2=50")
	l.await(e.callsPerSecond / 5)
	for _, i := range canary {
		i.Kill()
	}
	e.stop(l)
	l.requireNoFailedGET()
	e.instances.requireHandledOnce(l)
	t.Log(l)
}

func start(t *testing.T, cmd *exec.Cmd) {
	t.Helper()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() })
}

func awaitOutput(t *testing.T, output *testutil.LogBuffer, text string) {
	t.Helper()
	testutil.Eventually(t, time.Minute, func() error {
		if !strings.Contains(output.String(), text) {
			return fmt.Errorf("%q is missing in: %s", text, output)
		}
		return nil
	})
}

// countCalls returns how many calls instances have handled.
func countCalls(instances []*fakeservice.Instance) (sum int) {
	for _, i := range instances {
		sum += len(i.Calls())
	}
	return sum
}
