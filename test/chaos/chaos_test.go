package chaos

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/consistency"
	"github.com/musterhq/muster/test/testcluster"
	"github.com/musterhq/muster/test/workload"
)

// The tests need a network namespace. If the machine does not allow one, they are skipped.
func TestMain(m *testing.M) {
	if err := testcluster.EnterNamespace(); err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
	testcluster.RunTests(m)
}

// 20 writers and 20 readers use the same few instances, and 50 watchers follow all services, while
// faults happen. After each round of three faults, the calls must be linearizable, and all nodes
// and watchers must have the same state. Meanwhile, automatic rollouts must accept every good
// version of a service, and reject every broken one, and each node must show the writes that it has
// acknowledged.
func TestConsistencyUnderRandomFaults(t *testing.T) {
	if !testcluster.InNamespace() {
		testutil.SkipUnavailable(t, "this machine does not allow network namespaces")
	}
	duration := time.Duration(testutil.EnvNumber(t, "MUSTER_CHAOS_SECONDS", 40)) * time.Second
	c := startCluster(t, duration)
	r := &run{cluster: c, versions: consistency.NewVersions(), injected: map[string]int{}}
	for _, p := range append(slices.Clone(c.Nodes), c.spare) {
		r.names = append(r.names, p.Name)
	}
	t.Cleanup(r.running.Wait)
	r.observeLeaders()
	r.startWatchers(50)
	r.startOwnWriteChecks(3)
	finishRollouts := r.startRollouts()
	start := time.Now()
	defer func() { t.Log(r.summary(time.Since(start))) }() // even after a failure
	for time.Since(start) < duration {
		r.round()
	}
	finishRollouts()
	if r.ownWritesShown.Load() == 0 {
		t.Error("no node has shown a write of its own, so the test has not checked that")
	}
}

// run is one run of the test.
type run struct {
	*cluster
	names    []string // of all nodes, including the spare one
	versions *consistency.Versions
	watchers *workload.Watchers
	running  sync.WaitGroup // see [run.background]

	// For the summary.
	rounds, calls, unknown int
	injected               map[string]int // faults by name
	writes, leaders        intervals
	elections              atomic.Int64
	accepted, rejected     atomic.Int64 // versions

	// The reads that have shown the node's own write, and those that have waited for it in vain.
	ownWritesShown, ownWritesLate atomic.Int64
}

// round injects three faults while clients use services of their own, and then checks the results.
func (r *run) round() {
	r.rounds++
	round := workload.NewRound(r.t, r.rounds, 5, r.versions)
	r.history = round.History
	for _, c := range r.startClients(round) {
		defer c.Close()
	}
	defer round.Stop()
	for range 3 {
		time.Sleep(r.duration(200*time.Millisecond, 2*time.Second))
		f := r.faults[r.random.IntN(len(r.faults))]
		r.t.Logf("round %d: %s", r.rounds, f.name)
		r.injected[f.name]++
		_, longest := r.leaders.result()
		began, end := time.Now(), f.inject(r.cluster)
		time.Sleep(r.duration(200*time.Millisecond, 6*time.Second))
		end()
		lasted := time.Since(began)
		r.awaitHealthy()
		if _, now := r.leaders.result(); now > longest {
			r.t.Logf("the fault lasted %.1f s, and caused the longest time without a leader so far: %.1f s",
				lasted.Seconds(), now.Seconds())
		}
	}
	round.Stop()

	r.readAll(round)
	if err := round.Check(2 * time.Minute); err != nil {
		r.t.Fatalf("round %d: %v", r.rounds, err)
	}
	calls, unknown := round.History.Len()
	r.calls, r.unknown = r.calls+calls, r.unknown+unknown

	testcluster.RequireSameState(r.t, r.Processes)
	want := r.readAll(round) // again, because a write with an unknown result may have been applied since
	testutil.Eventually(r.t, 30*time.Second, func() (err error) {
		for service, instances := range want {
			err = errors.Join(err, r.watchers.Compare(service, instances))
		}
		return err
	})
}

// observeLeaders polls whether the nodes report to be the leader, until the test ends.
// An isolated leader does so until it notices the isolation.
func (r *run) observeLeaders() {
	r.leaders.restart()
	for _, name := range r.names {
		leading := false
		r.background(func() {
			ctx, cancel := context.WithTimeout(r.t.Context(), time.Second) // A paused node does not respond.
			defer cancel()
			status, err := testcluster.NodeStatus(ctx, r.addresses.url(name))
			isLeader := err == nil && status.State == "leader"
			if isLeader {
				r.leaders.add()
			}
			if isLeader && !leading {
				r.elections.Add(1)
			}
			leading = isLeader
			concurrent.Sleep(r.t.Context(), 50*time.Millisecond)
		})
	}
}

// background calls f again and again until the test ends.
func (r *run) background(f func()) {
	r.running.Go(func() {
		for r.t.Context().Err() == nil {
			f()
		}
	})
}

func (r *run) summary(took time.Duration) string {
	r.leaders.add() // Count the time since the last leader, too.
	writes, longestWrite := r.writes.result()
	_, longestLeader := r.leaders.result()
	observations, versions := r.versions.Len()
	var faults []string
	for _, name := range slices.Sorted(maps.Keys(r.injected)) {
		faults = append(faults, fmt.Sprintf("%s %d×", name, r.injected[name]))
	}
	return fmt.Sprintf("%d rounds in %s: %d calls, %d with an unknown result; "+
		"%d writes acknowledged, longest time without one %s; "+
		"%d elections, longest time without a leader %s; %s; "+
		"%d own writes shown, %d late; "+
		"%d observations of %d versions; rollouts: %d accepted, %d rejected; faults: %s",
		r.rounds, took.Round(time.Second), r.calls, r.unknown, writes, longestWrite.Round(time.Millisecond),
		r.elections.Load(), longestLeader.Round(time.Millisecond), r.watchers,
		r.ownWritesShown.Load(), r.ownWritesLate.Load(),
		observations, versions, r.accepted.Load(), r.rejected.Load(), strings.Join(faults, ", "))
}

// intervals counts events and measures the longest time between two of them. It is safe for concurrent use.
type intervals struct {
	mu      sync.Mutex
	count   int
	last    time.Time
	longest time.Duration
}

// restart starts to measure. The time since the last event does not count.
func (i *intervals) restart() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.last = time.Now()
}

func (i *intervals) add() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.count++
	i.longest = max(i.longest, time.Since(i.last))
	i.last = time.Now()
}

func (i *intervals) result() (count int, longest time.Duration) {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.count, i.longest
}
