package mesh

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/client/mesh"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/fakeservice"
	"github.com/musterhq/muster/test/subprocess"
	"github.com/musterhq/muster/test/testcluster"
)

func TestMain(m *testing.M) {
	if !subprocess.RunRole(map[string]subprocess.Role{fakeservice.Role: fakeservice.Run}) {
		testcluster.RunTests(m)
	}
}

// environment is a cluster of three nodes and the instances of a service.
type environment struct {
	cluster        *testcluster.Processes
	instances      *instances
	n              int // number of instances
	callsPerSecond int
	ttl            time.Duration
	outage         time.Duration // of the registry
}

// newEnvironment starts as many instances as MUSTER_MESH says.
func newEnvironment(t testing.TB) environment {
	t.Helper()
	e := environment{n: int(testutil.EnvNumber(t, "MUSTER_MESH", 0)), ttl: 3 * time.Second, outage: 10 * time.Second}
	e.callsPerSecond = 25 * e.n
	if e.n == 0 {
		e.n, e.callsPerSecond, e.outage = 6, 100, 2*time.Second
	}
	e.cluster = testcluster.StartProcesses(t, 3)
	e.instances = startInstances(t, e.n, e.cluster.URLs(), e.ttl)
	testcluster.AwaitWrites(t, e.cluster.URLs()...)
	return e
}

func (e environment) startLoad(t testing.TB) *load {
	t.Helper()
	l := startLoad(t, e.cluster.URLs(), e.callsPerSecond)
	l.await(e.callsPerSecond)
	return l
}

// stop stops the load after one more second of calls, and then the instances.
func (e environment) stop(l *load) {
	l.await(e.callsPerSecond)
	l.stop()
	e.instances.stop()
}

// Each instance drains after SIGTERM and exits, and a new one starts.
func TestRollingRestartFailsNoCall(t *testing.T) {
	e := newEnvironment(t)
	l := e.startLoad(t)
	start := time.Now()
	for n, i := range e.instances.running {
		if err := i.Terminate(); err != nil {
			t.Fatalf("%s: %v", i.ID, err)
		}
		e.instances.running[n] = e.instances.start()
		l.await(e.callsPerSecond / 10)
	}
	took := time.Since(start)
	e.stop(l)
	l.requireNoFailure()
	e.instances.requireHandledOnce(l)
	t.Logf("%d instances restarted one after the other in %s: %s", e.n, took.Round(time.Millisecond), l)
}

// The client does not know whether a killed instance has handled a POST, so it must not retry the POST. All other calls
// succeed.
func TestKilledInstanceFailsOnlySentPOSTs(t *testing.T) {
	e := newEnvironment(t)
	random := testutil.NewRand(t)
	l := e.startLoad(t)
	killed := map[string]bool{}
	for range e.n {
		n := random.IntN(e.n)
		killed[e.instances.running[n].ID] = true
		e.instances.running[n].Kill()
		e.instances.running[n] = e.instances.start()
		l.await(e.callsPerSecond / 5)
	}
	e.stop(l)
	handled := 0
	for _, call := range l.failed {
		try, ok := errors.AsType[*mesh.TryError](call.err)
		if call.method != "POST" || !ok || !killed[try.Instance] {
			t.Errorf("a %s failed: %v", call.method, call.err)
		}
		handled += e.instances.handled[call.payment]
	}
	e.instances.requireHandledOnce(l)
	t.Logf("%d instances killed: %s; all failed calls are POSTs to killed instances, "+
		"which had started to handle %d of them",
		e.n, l, handled)
}

func TestCallsContinueWithoutRegistry(t *testing.T) { newEnvironment(t).callDuringOutages(t) }

// After an outage, instances resume their heartbeats within two intervals, and without a burst of requests.
func BenchmarkRecoveryOfHeartbeats(b *testing.B) {
	for b.Loop() {
		e := newEnvironment(b)
		resumed, most := e.callDuringOutages(b)
		if limit := 2 * e.ttl / 3; resumed > limit {
			b.Errorf("the last heartbeat came %s after the nodes were ready, want at most %s", resumed, limit)
		}
		heartbeats := 3 * e.n * int(time.Second) / int(e.ttl) // per second
		if limit := 5*heartbeats + 20; most > limit {
			b.Errorf("the registry received %d requests in one second, want at most %d", most, limit)
		}
	}
}

// callDuringOutages kills the leader of the registry, and later all nodes. No call may fail. It returns how long the
// heartbeats took to resume, and the most requests that the registry received in one second.
func (e environment) callDuringOutages(t testing.TB) (time.Duration, int) {
	stopCounting := countRequests(t, e.cluster.URLs())
	l := e.startLoad(t)
	l.await(e.callsPerSecond)
	for _, nodes := range [][]*testcluster.Process{{e.cluster.Leader()}, e.cluster.Nodes} {
		for _, p := range nodes {
			p.Kill()
		}
		l.await(e.callsPerSecond * int(e.outage/time.Second))
		for _, p := range nodes {
			p.Start()
		}
		e.cluster.AwaitReady()
	}
	resumed := e.awaitHeartbeats(t)
	l.await(e.callsPerSecond)
	l.stop()
	total, most := stopCounting()
	e.instances.stop()
	l.requireNoFailure()
	e.instances.requireHandledOnce(l)
	t.Logf("the leader was killed, then all nodes: %s; all heartbeats resumed %s after the nodes were ready",
		l, resumed.Round(time.Millisecond))
	t.Logf("the registry received %d requests, at most %d per second, from %d instances with a heartbeat every %s",
		total, most, e.n, e.ttl/3)
	return resumed, most
}

// awaitHeartbeats waits until all instances have sent a heartbeat, and returns how long that took.
func (e environment) awaitHeartbeats(t testing.TB) time.Duration {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	start := time.Now()
	last := start
	for _, i := range e.instances.running {
		err := testcluster.Poll(ctx, func(ctx context.Context) error {
			var heartbeat time.Time
			response, err := testcluster.Get(ctx, "http://"+i.Address+fakeservice.PathHeartbeat)
			if err == nil {
				err = response.Decode(&heartbeat)
			}
			if err == nil && !heartbeat.After(start) {
				err = errors.New("no heartbeat")
			}
			if heartbeat.After(last) {
				last = heartbeat
			}
			return err
		})
		if err != nil {
			t.Fatalf("%s after the nodes were ready, %s: %v", time.Since(start), i.ID, err)
		}
	}
	return last.Sub(start)
}

// countRequests counts the requests that nodes receive. The returned function stops it and returns the number of all
// requests, and the maximum within a second.
func countRequests(t testing.TB, nodes []string) (stop func() (total, most int)) {
	const samplesPerSecond = 5
	ctx, cancel := context.WithCancel(t.Context())
	var total, most int
	var counting sync.WaitGroup
	counting.Go(func() {
		last := map[string]int{}
		var samples [samplesPerSecond]int
		for n := 0; ctx.Err() == nil; n++ {
			received := 0
			for _, node := range nodes {
				count, err := requestsTotal(ctx, node)
				if err != nil {
					continue // The node is down.
				}
				previous, known := last[node]
				last[node] = count
				if count < previous {
					previous = 0 // The node was restarted.
				}
				if known {
					received += count - previous
				}
			}
			total += received
			samples[n%samplesPerSecond] = received
			sum := 0
			for _, s := range samples {
				sum += s
			}
			most = max(most, sum)
			time.Sleep(time.Second / samplesPerSecond)
		}
	})
	return func() (int, int) {
		cancel()
		counting.Wait()
		return total, most
	}
}

var requestMetric = regexp.MustCompile(`(?m)^muster_http_requests_total\{.*route="(\w+)".*\} (\S+)$`)

// requestsTotal returns how many requests a node has received since its start, without those of this test.
func requestsTotal(ctx context.Context, node string) (n int, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	response, err := testcluster.Get(ctx, node+"/metrics")
	if err != nil {
		return 0, err
	}
	for _, match := range requestMetric.FindAllSubmatch(response.Body, -1) {
		if route := string(match[1]); route == "metrics" || route == "readyz" || route == "self" {
			continue
		}
		value, err := strconv.ParseFloat(string(match[2]), 64)
		if err != nil {
			return 0, fmt.Errorf("%s: %w", match[0], err)
		}
		n += int(value)
	}
	return n, nil
}
