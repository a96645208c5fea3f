package simulation

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/simnet"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/test/consistency"
)

// maxLength is the longest simulated time of one cluster. A longer test simulates several clusters in parallel.
const maxLength = time.Hour

// The test simulates MUSTER_SIMULATE_MINUTES with random faults. Calls must be linearizable, watchers and nodes must have
// the same state, leases must expire in time and never early, and writes must succeed again soon after the last fault.
//
// MUSTER_SEED is the seed of the first cluster. Each further cluster adds one.
func TestConsistencyUnderFaultsInVirtualTime(t *testing.T) {
	minutes := uint64(5 * 60)
	if testutil.RaceDetector {
		minutes = 10
	}
	length := time.Duration(testutil.EnvNumber(t, "MUSTER_SIMULATE_MINUTES", minutes)) * time.Minute
	seed := testutil.EnvNumber(t, "MUSTER_SEED", uint64(time.Now().UnixNano()))
	t.Logf("MUSTER_SEED=%d", seed)
	defer debug.SetGCPercent(debug.SetGCPercent(400)) // The test produces much garbage and keeps little.
	stats := &statistics{faults: map[string]int{}}
	start := time.Now()
	t.Run("clusters", func(t *testing.T) { // returns after all parallel tests
		for ; length > 0; length -= maxLength {
			simulate(t, seed, min(length, maxLength), stats)
			seed++
		}
	})
	took := time.Since(start)
	t.Logf("simulated %s in %s, %.0f times as fast as real time: %s",
		stats.simulated.Round(time.Minute), took.Round(time.Second), stats.simulated.Seconds()/took.Seconds(), stats)
}

func simulate(t *testing.T, seed uint64, length time.Duration, stats *statistics) {
	t.Run(fmt.Sprint(seed), func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			newSimulation(t, seed, stats).run(length)
			stats.addSimulated(time.Since(start))
			if t.Failed() {
				t.Logf("to repeat the same faults at the same times: "+
					"MUSTER_SEED=%d MUSTER_SIMULATE_MINUTES=%.0f go -C test test -count=1 -v ./simulation", seed, length.Minutes())
			}
		})
	})
}

// simulation is a cluster under test with its clients. All its random choices depend on one seed.
type simulation struct {
	t          *testing.T
	random     *rand.Rand
	network    *simnet.Network
	nodes      []*node
	multiplier int // of Raft's timeouts
	log        *slog.Logger
	logLines   *logBuffer
	stats      *statistics

	round    int
	versions *consistency.Versions
	leases   *leases
	watchers []*consistency.Replica
	running  sync.WaitGroup // leases and watchers

	mu     sync.Mutex
	hashes map[uint64]codec.Hash // of the state, by index
}

func newRandom(seed uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, 0)) } //nolint:gosec // must be repeatable

func randomDuration(random *rand.Rand, limit time.Duration) time.Duration {
	return time.Duration(random.Int64N(int64(limit)))
}

func (s *simulation) duration(from, to time.Duration) time.Duration {
	return from + randomDuration(s.random, to-from)
}

// newSimulation starts a cluster.
func newSimulation(t *testing.T, seed uint64, stats *statistics) *simulation {
	s := &simulation{
		t: t, random: newRandom(seed), logLines: &logBuffer{}, stats: stats,
		versions: consistency.NewVersions(), hashes: map[uint64]codec.Hash{},
	}
	s.log = slog.New(slog.NewTextHandler(s.logLines, nil))
	s.network = simnet.New(newRandom(s.random.Uint64()))
	s.leases = &leases{simulation: s, known: map[string]*leaseState{}}
	s.multiplier = []int{1, 4, 4, 8, 8}[s.random.IntN(5)]
	snapshotThreshold := []uint64{50, 200, 2000}[s.random.IntN(3)]
	s.log.Info("simulation starts", "seed", seed, "multiplier", s.multiplier, "snapshot_threshold", snapshotThreshold)
	var gossip []string
	for i := range 3 {
		gossip = append(gossip, fmt.Sprint(host(i), ":", simnet.GossipPort))
	}
	for i := range 3 {
		name := fmt.Sprintf("n%d", i+1)
		s.nodes = append(s.nodes, &node{
			t: t, host: host(i), network: s.network, random: newRandom(s.random.Uint64()), applied: s.applied,
			content: newContent(), starting: make(chan struct{}, 1),
			config: cluster.Config{
				Name: name, DataDir: t.TempDir(), Log: s.log.With("node", name),
				PeerAddr: fmt.Sprint(host(i), ":", simnet.PeerPort), GossipAddr: gossip[i], AdvertiseHTTP: host(i) + ":80",
				Join: gossip, BootstrapExpect: 3, RaftMultiplier: s.multiplier,
				SnapshotThreshold: snapshotThreshold, TrailingLogs: snapshotThreshold / 4,
				ReadIndexInterval: 5 * time.Second, TuneRaft: func(c *raft.Config) { // Idle nodes need less CPU time.
					c.CommitTimeout = 500 * time.Millisecond
					c.SnapshotInterval = 5 * time.Second
				},
			},
		})
	}
	for _, n := range s.nodes {
		n.start()
	}
	return s
}

func host(i int) string { return fmt.Sprintf("10.0.0.%d", i+1) }

func (s *simulation) run(length time.Duration) {
	start := time.Now()
	ctx, cancel := context.WithCancel(context.Background())
	s.awaitHealthy()
	s.leases.run(ctx, 6)
	for i := range 3 {
		s.watchers = append(s.watchers, s.watch(ctx, fmt.Sprintf("watcher %d", i)))
	}
	for time.Since(start) < length && !s.t.Failed() {
		s.runRound()
		time.Sleep(s.duration(0, 20*time.Minute)) // without faults
	}

	cancel()
	s.running.Wait()
	for _, n := range s.nodes {
		n.kill(false)
	}
	for _, n := range s.nodes {
		if n.last != nil {
			n.last.running.Wait()
		}
	}
	time.Sleep(time.Minute) // The goroutines of memberlist exit later.
	if s.t.Failed() {
		s.t.Logf("last log lines:\n%s", s.logLines)
	}
}

// runRound injects up to six faults, at most two at a time, while clients use new services. It then checks the results.
func (s *simulation) runRound() {
	s.round++
	services := []string{fmt.Sprintf("r%d-a", s.round), fmt.Sprintf("r%d-b", s.round)}
	clients := s.startClients(services)
	for range 1 + s.random.IntN(3) {
		time.Sleep(s.duration(0, 5*time.Second))
		end := s.injectFault()
		if s.random.IntN(3) == 0 {
			time.Sleep(s.duration(0, 5*time.Second))
			end = both(end, s.injectFault())
		}
		time.Sleep(s.duration(100*time.Millisecond, 30*time.Second))
		end()
		s.awaitHealthy()
	}
	clients.stop()
	if s.t.Failed() {
		return
	}
	s.awaitSameState()
	clients.readAll()
	file := filepath.Join(s.t.ArtifactDir(), fmt.Sprintf("round-%d.html", s.round))
	if err := clients.history.Check(time.Hour, file); err != nil {
		s.t.Errorf("round %d: %v", s.round, err)
	}
	if err := s.versions.Check(); err != nil {
		s.t.Errorf("round %d: %v", s.round, err)
	}
	calls, unknown := clients.history.Len()
	s.stats.rounds.Add(1)
	s.stats.calls.Add(int64(calls))
	s.stats.unknown.Add(int64(unknown))
}

// recoveryTime limits how long the cluster may need after the last fault until writes succeed.
func (s *simulation) recoveryTime() time.Duration {
	return time.Duration(max(2, s.multiplier)) * 5 * time.Second
}

// awaitHealthy starts all nodes after the last fault has ended, and waits until a write on each node succeeds.
func (s *simulation) awaitHealthy() {
	for _, n := range s.nodes {
		n.start()
	}
	start := time.Now()
	for !s.writable() {
		for _, n := range s.nodes {
			if err := n.restartFailed(); err != nil {
				s.log.Info("process exited", "node", n.config.Name, "error", err)
				s.stats.addFault("process exited by itself")
			}
		}
		if time.Since(start) > s.recoveryTime() {
			s.t.Errorf("round %d: writes still fail %s after the last fault", s.round, time.Since(start))
			return
		}
		time.Sleep(100 * time.Millisecond)
	}
	s.stats.addRecovery(time.Since(start))
	s.log.Info("cluster is healthy", "after", time.Since(start))
	s.leases.setHealthy(true)
}

// awaitSameState waits until all nodes and all watchers have the same state.
func (s *simulation) awaitSameState() {
	deadline := time.Now().Add(2 * s.recoveryTime())
	for {
		err := s.compareStates()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			s.t.Errorf("round %d: %v", s.round, err)
			return
		}
		time.Sleep(200 * time.Millisecond)
	}
}

func (s *simulation) compareStates() error {
	first := s.nodes[0].process().machine.State()
	for _, n := range s.nodes[1:] {
		if state := n.process().machine.State(); state.Index != first.Index || state.Hash() != first.Hash() {
			return fmt.Errorf("%s has state %s at index %d, n1 has %s at index %d",
				n.config.Name, state.Hash(), state.Index, first.Hash(), first.Index)
		}
	}
	for service := range first.Registry.Services() {
		want := consistency.Format(slices.Collect(service.Instances()))
		for i, w := range s.watchers {
			if got := w.Content(service.Name()); got != want {
				return fmt.Errorf("watcher %d has %s of %s, the nodes have %s", i, got, service.Name(), want)
			}
		}
	}
	return nil
}

// checkHash compares the state of a node with the state that other nodes had at the same index.
func (s *simulation) checkHash(state store.State) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if hash, ok := s.hashes[state.Index]; ok && hash != state.Hash() && !s.t.Failed() {
		s.t.Errorf("round %d: two nodes have different states at index %d: %s and %s", s.round, state.Index, hash, state.Hash())
	}
	s.hashes[state.Index] = state.Hash()
}

// logBuffer keeps the last lines of a log.
type logBuffer struct {
	mu    sync.Mutex
	lines []string
}

const maxLogLines = 1500

func (b *logBuffer) Write(line []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.lines) >= 2*maxLogLines {
		b.lines = slices.Clone(b.lines[maxLogLines:])
	}
	b.lines = append(b.lines, string(bytes.TrimSpace(line)))
	return len(line), nil
}

func (b *logBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Join(b.lines[max(0, len(b.lines)-maxLogLines):], "\n")
}

// statistics is the summary of all clusters.
type statistics struct {
	rounds, calls, unknown, writes, repeated atomic.Int64
	heartbeats, expired, events, watches     atomic.Int64

	mu          sync.Mutex
	faults      map[string]int
	maxRecovery time.Duration
	simulated   time.Duration
}

func (s *statistics) addFault(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.faults[name]++
}

func (s *statistics) addRecovery(d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.maxRecovery = max(s.maxRecovery, d)
}

func (s *statistics) addSimulated(d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.simulated += d
}

func (s *statistics) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var faults []string
	for _, name := range slices.Sorted(maps.Keys(s.faults)) {
		faults = append(faults, fmt.Sprintf("%s %d×", name, s.faults[name]))
	}
	return fmt.Sprintf("%d rounds, %d calls, %d with an unknown result; %d writes acknowledged, %d repeated with their key; "+
		"%d heartbeats acknowledged, %d leases expired; %d events in %d watches; "+
		"longest time without a write after the last fault %s; faults: %s",
		s.rounds.Load(), s.calls.Load(), s.unknown.Load(), s.writes.Load(), s.repeated.Load(),
		s.heartbeats.Load(), s.expired.Load(), s.events.Load(), s.watches.Load(),
		s.maxRecovery.Round(time.Millisecond), strings.Join(faults, ", "))
}
