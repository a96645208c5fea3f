package mesh

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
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
	slow    = fakeservice.Behavior{Latency: 3 * latency}
)

// muster returns a command for the cluster, and what it will print.
func (e environment) muster(t *testing.T, args ...string) (*exec.Cmd, *testutil.LogBuffer) {
	cmd, output := exec.CommandContext(t.Context(), testcluster.Binary(t), args...), new(testutil.LogBuffer)
	cmd.Env = append(os.Environ(), "MUSTER_ADDR="+strings.Join(e.cluster.URLs(), ","))
	cmd.Stdout, cmd.Stderr = output, output
	return cmd, output
}

func (e environment) split(t *testing.T, share string) {
	t.Helper()
	if cmd, output := e.muster(t, "split", service, share); cmd.Run() != nil {
		t.Fatalf("muster split: %s", output)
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
	e.split(t, "2=0")
	canary := e.startCanary(good)
	for range 2 {
		for share, version := range map[string]string{"2=0": "", "2=100": "2"} {
			e.split(t, share)
			if got := l.versions(20); got[version] != 20 {
				t.Errorf("after the split %s, these versions have responded: %v", share, got)
			}
		}
	}
	e.split(t, "2=50")
	l.await(e.callsPerSecond / 5)
	for _, i := range canary {
		i.Kill()
	}
	e.stop(l)
	for _, call := range l.failed {
		if call.method == http.MethodGet {
			t.Errorf("a GET failed: %v", call.err)
		}
	}
	e.instances.requireHandledOnce(l)
	t.Log(l)
}

// pythonLoad makes about 100 calls per second until its input ends. Then it prints how many have succeeded and failed.
const pythonLoad = `
import sys, threading, urllib.request
stop, results = threading.Event(), []
def call():
    while not stop.is_set():
        try:
            urllib.request.urlopen("http://payments/balance", timeout=10).read()
            results.append(True)
        except OSError:
            results.append(False)
threads = [threading.Thread(target=call) for _ in range(4)]
for t in threads: t.start()
sys.stdin.read()
stop.set()
for t in threads: t.join()
print(results.count(True), results.count(False))
`

// startPython starts a proxy, and Python as its caller. The returned function stops Python, and returns its calls.
func (e environment) startPython(t *testing.T) (stop func() (succeeded, failed int)) {
	address := testutil.FreeAddress(t)
	proxy, log := e.muster(t, "proxy", "--listen", address)
	start(t, proxy)
	awaitOutput(t, log, "the proxy is ready")
	var output bytes.Buffer
	python := exec.CommandContext(t.Context(), "python3", "-c", pythonLoad)
	python.Env, python.Stdout, python.Stderr = []string{"http_proxy=http://" + address}, &output, &output
	input, err := python.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	start(t, python)
	return func() (succeeded, failed int) {
		_ = input.Close()
		_ = python.Wait()
		if _, err := fmt.Sscan(output.String(), &succeeded, &failed); err != nil || succeeded == 0 {
			t.Fatalf("Python has printed %q", &output)
		}
		return succeeded, failed
	}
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

func TestRollouts(t *testing.T) {
	if os.Getenv("MUSTER_ROLLOUTS") == "" {
		t.Skip("takes minutes and needs Python; run scripts/long.sh releases")
	}
	for name, b := range map[string]fakeservice.Behavior{"good": good, "failing": failing, "slow": slow} {
		for _, caller := range []string{"Go", "Python"} {
			for _, kill := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s/%s/kill=%t", name, caller, kill), func(t *testing.T) {
					t.Parallel()
					newEnvironment(t).rollOut(t, b, caller == "Python", kill)
				})
			}
		}
	}
}

// rollOut runs muster rollout with its default times, under about 100 calls per second.
func (e environment) rollOut(t *testing.T, b fakeservice.Behavior, python, killLeader bool) {
	e.split(t, "2=0")
	canary := e.startCanary(b)
	var stopLoad func() (succeeded, failed int)
	if python {
		stopLoad = e.startPython(t)
	} else {
		l := e.startLoad(t)
		stopLoad = func() (int, int) {
			if l.stop(); b.FailedShare == 0 {
				l.requireNoFailure()
			}
			return l.succeeded(), len(l.failed)
		}
	}
	rollout, output := e.muster(t, "rollout", service, "2", "--steps", "5,25,50")
	began := time.Now()
	start(t, rollout)
	if killLeader {
		testutil.Eventually(t, time.Minute, func() error {
			if calls := countCalls(canary); calls < 15 {
				return fmt.Errorf("the canary had only %d calls", calls)
			}
			return nil
		})
		e.cluster.Leader().Kill()
	}
	_ = rollout.Wait()
	took := time.Since(began)
	succeeded, failed := stopLoad()
	t.Logf("after %s: %d calls at the new version; of all %d calls, %d failed\n%s",
		took.Round(time.Second), countCalls(canary), succeeded+failed, failed, output)

	status, version := 1, ""
	if b == good {
		status, version = 0, "2"
	}
	if got := rollout.ProcessState.ExitCode(); got != status || (b.FailedShare == 0 && failed > 0) {
		t.Errorf("got the status %d and %d failed calls, want the status %d", got, failed, status)
	}
	if got := e.startLoad(t).versions(200); got[version] != 200 {
		t.Errorf("at the end, these versions respond: %v", got)
	}
}

// countCalls returns how many calls instances have handled.
func countCalls(instances []*fakeservice.Instance) (sum int) {
	for _, i := range instances {
		sum += len(i.Calls())
	}
	return sum
}
