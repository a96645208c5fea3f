package integration

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/testcluster"
)

// registerMany registers copies of an instance in 50 services.
func registerMany(t testing.TB, node string, count int, template registry.Instance) {
	t.Helper()
	all := make([]registry.Instance, count)
	for n := range all {
		all[n] = template
		all[n].Service, all[n].ID = nameOf(n)
		all[n].Address, all[n].Port = "10.0.0.7", 8080
	}
	registerInBatches(t, node, all)
}

func registerInBatches(t testing.TB, node string, instances []registry.Instance) {
	t.Helper()
	operations := make([]api.BatchOperation, len(instances))
	for n := range instances {
		operations[n].Register = &instances[n]
	}
	for batch := range slices.Chunk(operations, api.MaxOperations) {
		retry(t, node, apiclient.BatchOwn(batch))
	}
}

func nameOf(n int) (service, id string) { return fmt.Sprintf("s%02d", n%50), fmt.Sprintf("i%06d", n) }

// batchesOf returns heartbeats for instances of registerMany.
func batchesOf(size, count int) [][]api.Heartbeat {
	all := make([]api.Heartbeat, count)
	for n := range all {
		all[n].Service, all[n].ID = nameOf(n)
	}
	return slices.Collect(slices.Chunk(all, size))
}

// newKeepAliveClient returns a client that keeps its connections, so that a benchmark does not measure their setup.
func newKeepAliveClient(b *testing.B, node string) *apiclient.Client {
	b.Helper()
	transport := &http.Transport{MaxIdleConnsPerHost: 64}
	b.Cleanup(transport.CloseIdleConnections)
	c, err := apiclient.NewWith(apiclient.Options{Addresses: []string{node}, Transport: transport, Session: true})
	if err != nil {
		b.Fatal(err)
	}
	return c
}

// cpuTime returns the CPU time that a process has used.
func cpuTime(b *testing.B, p *testcluster.Process) time.Duration {
	b.Helper()
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.PID()))
	if err != nil {
		b.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(stat), ") ")
	fields := strings.Fields(rest)
	user, _ := strconv.Atoi(fields[11])
	system, _ := strconv.Atoi(fields[12])
	return time.Duration(user+system) * 10 * time.Millisecond
}

// reportDurations reports the median and the maximum, and no ns/op, because that would include pauses.
func reportDurations(b *testing.B, name string, durations []time.Duration) {
	slices.Sort(durations)
	b.ReportMetric(float64(durations[len(durations)/2].Microseconds())/1000, "p50-"+name+"-ms")
	b.ReportMetric(float64(durations[len(durations)-1].Microseconds())/1000, "max-"+name+"-ms")
	b.ReportMetric(0, "ns/op")
}

// BenchmarkHeartbeats sends 50,000 heartbeats per second to a follower in batches of 500. An operation takes a second.
func BenchmarkHeartbeats(b *testing.B) {
	const leases, size = 50_000, 500
	c := testcluster.StartProcesses(b, 3)
	leader := c.Leader()
	nodes := map[string]*testcluster.Process{
		"leader": leader, "receiver": c.Others(leader)[0], "other": c.Others(leader)[1],
	}
	registerMany(b, leader.HTTP, leases, registry.Instance{Lease: &registry.Lease{TTL: registry.Duration(time.Minute)}})
	client := newKeepAliveClient(b, nodes["receiver"].HTTP)
	before := map[string]time.Duration{}
	for name, p := range nodes {
		before[name] = cpuTime(b, p)
	}
	var mu sync.Mutex
	var durations []time.Duration
	start := time.Now()
	var running sync.WaitGroup
	for b.Loop() {
		round := time.Now()
		for n, batch := range batchesOf(size, leases) {
			time.Sleep(time.Until(round.Add(time.Duration(n) * time.Second * size / leases)))
			running.Go(func() {
				sent := time.Now()
				response, err := apiclient.Do(b.Context(), client, apiclient.SendHeartbeats(10*time.Second, batch...))
				if err != nil || response.Body.Renewed != size {
					b.Errorf("%d leases were renewed, error %v, want %d", response.Body.Renewed, err, size)
				}
				mu.Lock()
				defer mu.Unlock()
				durations = append(durations, time.Since(sent))
			})
		}
		running.Wait()
	}
	took := time.Since(start)
	for name, p := range nodes {
		b.ReportMetric((cpuTime(b, p)-before[name]).Seconds()/took.Seconds()*100, name+"-cpu-%")
	}
	b.ReportMetric(float64(len(durations)*size)/took.Seconds(), "heartbeats/s")
	reportDurations(b, "call", durations)
}

// BenchmarkMassExpiry measures how long after their TTL 100,000 leases are expired on all nodes.
// They are renewed at about the same time.
func BenchmarkMassExpiry(b *testing.B) {
	const leases, ttl = 100_000, 10 * time.Second
	c := testcluster.StartProcesses(b, 3)
	leader := c.Leader()
	registerMany(b, leader.HTTP, leases, registry.Instance{Lease: &registry.Lease{TTL: registry.Duration(ttl)}})
	client := newKeepAliveClient(b, c.Others(leader)[0].HTTP)
	var durations []time.Duration
	for b.Loop() {
		var running sync.WaitGroup
		for _, batch := range batchesOf(10_000, leases) {
			running.Go(func() {
				ctx, cancel := context.WithTimeout(b.Context(), time.Minute)
				defer cancel()
				if _, err := apiclient.Retry(ctx, client,
					apiclient.SendHeartbeats(10*time.Second, batch...)); err != nil {
					b.Error(err)
				}
			})
		}
		running.Wait()
		renewed := time.Now()
		time.Sleep(ttl)
		waitFor(b, func(ctx context.Context) error {
			time.Sleep(100 * time.Millisecond) // To count the instances costs the nodes much time.
			for _, p := range c.Nodes {
				services, err := call(ctx, p.HTTP, apiclient.ListServices(apiclient.Query{}))
				if err != nil {
					return err
				}
				for _, s := range services.Body.Services {
					if s.Healthy > 0 {
						return fmt.Errorf("%s shows healthy instances", p.Name)
					}
				}
			}
			return nil
		})
		durations = append(durations, time.Since(renewed)-ttl)
	}
	reportDurations(b, "after-ttl", durations)
}

// BenchmarkLeaseFailover measures how long no heartbeat succeeds after the leader was killed.
func BenchmarkLeaseFailover(b *testing.B) {
	for _, leases := range []int{1, 100_000} {
		b.Run(fmt.Sprint(leases), func(b *testing.B) {
			c := testcluster.StartProcesses(b, 3)
			registerMany(b, c.Leader().HTTP, leases,
				registry.Instance{Lease: &registry.Lease{TTL: registry.Duration(time.Hour)}})
			var durations []time.Duration
			for b.Loop() {
				leader := c.Leader()
				leader.Kill()
				killed := time.Now()
				retry(b, c.Others(leader)[0].HTTP, apiclient.SendHeartbeats(10*time.Second, batchesOf(1, 1)[0]...))
				durations = append(durations, time.Since(killed))
				leader.Start()
				c.AwaitReady()
			}
			reportDurations(b, "unavailable", durations)
		})
	}
}

// BenchmarkVisibleOnAnotherFollower measures how long after a write on one follower another one returns it, with the
// time of the read.
func BenchmarkVisibleOnAnotherFollower(b *testing.B) {
	c := testcluster.StartProcesses(b, 3)
	followers := c.Others(c.Leader())
	clients := []*apiclient.Client{newKeepAliveClient(b, followers[0].HTTP), newKeepAliveClient(b, followers[1].HTTP)}
	var writes, visible []time.Duration
	for n := 0; b.Loop(); n++ {
		time.Sleep(20 * time.Millisecond) // The cluster is idle.
		start := time.Now()
		i := instance("payments", "p1")
		i.Port = 1 + n%60_000
		response, err := apiclient.Do(b.Context(), clients[n%2], apiclient.Register(i))
		if err != nil {
			b.Fatal(err)
		}
		written := time.Now()
		clients[1-n%2].Observe(response.Cluster, response.Index)
		if _, err := apiclient.Do(b.Context(), clients[1-n%2],
			apiclient.Discover("payments", apiclient.Query{})); err != nil {
			b.Fatal(err)
		}
		writes, visible = append(writes, written.Sub(start)), append(visible, time.Since(written))
	}
	reportDurations(b, "write", writes)
	reportDurations(b, "visible", visible)
}

// BenchmarkWatches measures how long after a write 5,000 watches have received it, while 100 others do not read. The
// nodes and all watches run in this process.
func BenchmarkWatches(b *testing.B) {
	c := testcluster.StartNodes(b, 3, nil)
	startBlockedWatches(b, c, 100)
	register(b, c.URL(0), "payments", "p0")
	watches := startRawWatches(b, c, 5_000, false)
	waitForIndex(b, watches, register(b, c.URL(0), "payments", "p1"))
	var half, all []time.Duration
	for n := 0; b.Loop(); n++ {
		time.Sleep(300 * time.Millisecond) // The cluster is idle.
		index := register(b, c.URL(n%3), "payments", fmt.Sprint("p", 2+n))
		written := time.Now()
		times := waitForIndex(b, watches, index)
		slices.SortFunc(times, time.Time.Compare)
		half = append(half, times[len(times)/2].Sub(written))
		all = append(all, times[len(times)-1].Sub(written))
	}
	requireBlocked(b, c, len(watches))
	reportDurations(b, "half", half)
	reportDurations(b, "all", all)
}

// reportLatency reports a duration as a metric, and fails the benchmark if it exceeds the limit.
func reportLatency(b *testing.B, name string, took, limit time.Duration) {
	b.Helper()
	b.ReportMetric(took.Seconds(), "s/"+name)
	if took > limit {
		b.Errorf("%s took %s, want at most %s", name, took, limit)
	}
}
