//go:build !race

package dashboard

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/fakeservice"
	"github.com/musterhq/muster/test/testcluster"
)

// night has three nodes, services under muster run, and a proxy that calls them.
type night struct {
	t       *testing.T
	cluster *testcluster.Processes
	nodes   string // their addresses, for --addr
}

func (n *night) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n *night) muster(args ...string) (string, error) {
	command := exec.CommandContext(n.t.Context(), testcluster.Binary(n.t), append(args, "--addr", n.nodes)...)
	output, err := command.CombinedOutput()
	return string(output), err
}

// await repeats a command until its output matches a pattern, and returns the output.
func (n *night) await(pattern string, args ...string) (output string) {
	n.t.Helper()
	want := regexp.MustCompile(pattern)
	testutil.Eventually(n.t, 3*time.Minute, func() (err error) {
		if output, err = n.muster(args...); err == nil && want.MatchString(output) {
			return nil
		}
		time.Sleep(time.Second)
		return fmt.Errorf("muster %v: want the status 0 and %q, got %w and:\n%s", args, pattern, err, output)
	})
	return output
}

// start runs an instance on each of some machines.
func (n *night) start(service string, machines int, b fakeservice.Behavior) (started []*fakeservice.Instance) {
	b.Latency = 10 * time.Millisecond
	for machine := range machines {
		ip := fmt.Sprint("127.0.0.", 11+machine)
		_, port, _ := net.SplitHostPort(testutil.FreeAddress(n.t))
		run := []string{
			testcluster.Binary(n.t), "run", service, "--addr", n.nodes, "--address", ip, "--port", port,
			"--meta", "version=" + b.Version, "--",
		}
		config := fakeservice.Config{Prefix: run, Listen: net.JoinHostPort(ip, port), Behavior: b}
		started = append(started, fakeservice.Start(n.t, config))
		n.await(config.Listen, "discover", service)
	}
	return started
}

// visit sends 20 calls a second until the test ends, and counts those that fail. The proxy does not retry a POST.
func (n *night) visit(proxy, service string) *atomic.Int64 {
	failed := new(atomic.Int64)
	var visitor sync.WaitGroup
	n.t.Cleanup(visitor.Wait)
	visitor.Go(func() {
		for tick := time.Tick(50 * time.Millisecond); n.t.Context().Err() == nil; <-tick {
			request, _ := http.NewRequestWithContext(n.t.Context(), http.MethodPost, proxy, http.NoBody)
			request.Host = service
			if response, err := testcluster.Send(request); err != nil || response.Status != http.StatusOK {
				failed.Add(1)
			}
		}
	})
	return failed
}

// crash kills the application, and not its muster run.
func (n *night) crash(i *fakeservice.Instance) {
	n.must(exec.CommandContext(n.t.Context(), "pkill", "-KILL", "-P", fmt.Sprint(i.PID())).Run())
}

func (n *night) setBehavior(instances []*fakeservice.Instance, failedShare float64) {
	for _, i := range instances {
		n.must(i.SetBehavior(fakeservice.Behavior{Latency: 10 * time.Millisecond, FailedShare: failedShare}))
	}
}

func TestNightIsToldAfterARestart(t *testing.T) {
	if os.Getenv("MUSTER_SCREENSHOTS") == "" {
		t.Skip("takes four minutes; run scripts/long.sh dashboard")
	}
	n := &night{t: t, cluster: startCluster(t)}
	n.nodes = strings.Join(n.cluster.URLs(), ",")
	ledger := n.start("ledger", 2, fakeservice.Behavior{Version: "7.1"})
	search := n.start("search", 3, fakeservice.Behavior{Version: "1.9"})
	n.start("payments", 3, fakeservice.Behavior{Version: "2.3"})
	proxy := startProxy(t, n.nodes)
	failedAtLedger := n.visit(proxy, "ledger")
	n.visit(proxy, "search")
	n.visit(proxy, "payments")
	time.Sleep(10 * time.Second)

	n.setBehavior(ledger, 0.25)
	time.Sleep(time.Minute)
	n.await("", "cluster", "transfer") // Another leader must end the incident.
	time.Sleep(time.Minute)
	n.setBehavior(ledger, 0)

	n.crash(search[1])
	n.await("crashed", "why")

	n.await("", "rollout", "enable", "payments")
	canary := n.start("payments", 3, fakeservice.Behavior{Version: "2.4", FailedShare: 1})
	n.await("rolled back", "why")
	for _, i := range canary {
		n.must(i.Terminate())
	}

	n.await("ledger: .* failed for", "why")
	for _, node := range n.cluster.Nodes {
		node.Kill()
	}
	for _, node := range n.cluster.Nodes {
		node.Start()
	}
	n.cluster.AwaitReady()

	events := []string{
		`ledger: 2\d% of calls failed for 2 minutes \(\d+ failures\), initially with status 5xx`,
		`search 1\.9: 127\.0\.0\.12:\d+ crashed with SIGKILL`,
		`payments 2\.4 began its rollout`,
		`payments 2\.4 started on 3 machines`,
		`payments 2\.4 rolled back: .* failed`,
		`Muster [^\n]*started on n\d after a crash`,
	}
	slices.Reverse(events)
	latestFirst := "(?s)" + strings.Join(events, ".*")
	t.Log("muster why --since 12h\n" + n.await(latestFirst, "why", "--since", "12h"))
	t.Log("muster doctor\n" + n.await(`(?s)rolled back.*crashed.*ledger: `, "doctor"))
	n.wantFailedCalls("ledger", failedAtLedger.Load())

	b := newBrowser(t)
	b.open(n.cluster.Nodes[0].HTTP)
	b.await("h1", `^All 3 services are working`)
	b.await("#since-yesterday", `1 incident, 1 crash, 1 release and 1 rollback`)
	b.await(".feed", latestFirst)
	b.await(".curve .values[d^=M]", "")
	b.inspect("night-overview")
	b.show("services/payments")
	b.await(".feed", "rolled back")
	b.inspect("night-service")
}

// wantFailedCalls compares the latest incident of a service with what its callers have seen.
func (n *night) wantFailedCalls(service string, seen int64) {
	var history api.TransitionList
	n.must(json.Unmarshal([]byte(n.await("", "why", service, "-o", "json")), &history))
	recorded := int64(history.Transitions[0].Incident.FailedCalls)
	n.t.Logf("%d calls to %s have failed, and the incident has %d", seen, service, recorded)
	if recorded > seen || recorded < seen*95/100 {
		n.t.Error("want the same number, except for the report that may be lost in an election")
	}
}
