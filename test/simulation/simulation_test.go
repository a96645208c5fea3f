package simulation

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"runtime"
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
	"github.com/musterhq/muster/cluster/consensus"
	"github.com/musterhq/muster/cluster/gossip"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/simnet"
	"github.com/musterhq/muster/test/consistency"
	"github.com/musterhq/muster/test/workload"
)

// The test simulates one cluster after the other on each core, and starts new ones for MUSTER_SIMULATE_SECONDS of real
// time. It stops at the first failure.
//
// Raft's invariants must hold all the time. Calls must be linearizable, watchers and nodes must have the same state,
// and leases must expire in time and never early. A majority must take writes during a fault of the others, and all
// nodes soon after the last fault.
//
// MUSTER_SEED is the seed of the first cluster. Each further cluster adds one.
func TestConsistencyUnderFaultsInVirtualTime(t *testing.T) {
	simulateClusters(t, timeLimit(t), (*simulation).run)
}

func timeLimit(t *testing.T) time.Duration {
	return time.Duration(testutil.EnvNumber(t, "MUSTER_SIMULATE_SECONDS", 20)) * time.Second
}

func simulateClusters(t *testing.T, limit time.Duration, run func(*simulation)) {
	first := testutil.EnvNumber(t, "MUSTER_SEED", uint64(time.Now().UnixNano()))
	t.Logf("MUSTER_SEED=%d", first)
	defer debug.SetGCPercent(debug.SetGCPercent(400)) // The test produces much garbage and keeps little.
	stats := &statistics{faults: map[string]int{}}
	start := time.Now()
	var clusters atomic.Uint64
	var cores sync.WaitGroup
	clusters.Store(1)
	for core := range runtime.GOMAXPROCS(0) {
		cores.Go(func() {
			if core == 0 { // even if the limit is 0
				simulate(t, first, stats, run)
			}
			for !t.Failed() && time.Since(start) < limit {
				simulate(t, first+clusters.Add(1)-1, stats, run)
			}
		})
	}
	cores.Wait()
	took := time.Since(start)
	t.Logf("simulated %d clusters for %s in %s, %.0f times as fast as real time: %s", clusters.Load(),
		stats.simulated.Round(time.Minute), took.Round(time.Second), stats.simulated.Seconds()/took.Seconds(), stats)
}

func simulate(t *testing.T, seed uint64, stats *statistics, run func(*simulation)) {
	t.Run(fmt.Sprint(seed), func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			run(newSimulation(t, seed, stats))
			stats.addSimulated(time.Since(start))
			if t.Failed() {
				t.Logf("to repeat this cluster: MUSTER_SEED=%d SIMULATE=0 scripts/long.sh simulate", seed)
			}
		})
	})
}

// mix is what one cluster chooses for itself. A few faults that come often find more than all faults in equal shares;
// see "Swarm Testing" by Groce and others, 2012.
type mix struct {
	voters                          int // at the start
	multiplier                      int // of Raft's timeouts
	snapshotThreshold, trailingLogs uint64
	faults                          []faultKind
	moments                         []moment
	losesResponses                  bool // at each moment, beside the other faults
	longestFault                    time.Duration
	clientPause                     time.Duration // between two calls of a client, at most
	roundPause                      time.Duration // between two rounds, at most
}

func newMix(random *rand.Rand) mix {
	m := mix{
		voters: oneOf(random, 3, 3, 5), multiplier: oneOf(random, 1, 1, 1, 1, 2, 4),
		snapshotThreshold: oneOf[uint64](random, 8, 20, 60, 2000),
		faults:            someOf(random, faults), moments: someOf(random, moments),
		losesResponses: random.IntN(2) == 0,
		// New writes can hide that a node is stuck.
		clientPause: oneOf(random, time.Second, 5*time.Second, time.Minute, time.Minute),
		roundPause:  oneOf(random, time.Second, time.Second, time.Second, time.Minute),
	}
	if slices.ContainsFunc(m.moments, func(m moment) bool { return m.name == snapshotMoment.name }) {
		m.snapshotThreshold = min(m.snapshotThreshold, 40) // Otherwise each snapshot would need too many writes.
	}
	m.trailingLogs = m.snapshotThreshold * oneOf[uint64](random, 1, 3, 5) / 4
	m.longestFault = time.Duration(oneOf(random, 2, 2, 2, 6, 25)*m.multiplier) * time.Second
	// Held messages have far more variants than the other faults. They are none, half or most of the faults.
	m.faults = append(m.faults, slices.Repeat([]faultKind{heldMessages}, oneOf(random, 0, 1, 9)*len(m.faults))...)
	return m
}

func oneOf[T any](random *rand.Rand, all ...T) T { return all[random.IntN(len(all))] }

// someOf returns one, a few or many elements. They may be repeated.
func someOf[T any](random *rand.Rand, all []T) (some []T) {
	for range oneOf(random, 1, 2, 4, len(all)) {
		some = append(some, oneOf(random, all...))
	}
	return some
}

// simulation is a cluster under test with its clients. All its random choices depend on one seed.
type simulation struct {
	t          *testing.T
	random     *rand.Rand
	network    *simnet.Network
	schedule   *schedule
	invariants *invariants
	nodes      []*node // also those that are not currently members
	mix        mix
	log        *slog.Logger
	logLines   *logBuffer
	stats      *statistics

	resigning int // running faults with which a node can win an election, and must then resign

	versions *consistency.Versions
	leases   *leases
	watchers *workload.Watchers
	running  sync.WaitGroup // leases
}

func newRandom(seed uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, 0)) } //nolint:gosec // must be repeatable

func randomDuration(random *rand.Rand, limit time.Duration) time.Duration {
	return time.Duration(random.Int64N(int64(limit)))
}

func (s *simulation) duration(from, to time.Duration) time.Duration {
	return from + randomDuration(s.random, to-from)
}

const (
	maxNodes        = 5
	clusterLifetime = 5 * time.Minute // A round that has begun is finished.

	snapshotInterval = time.Second // how often Raft checks the threshold
)

// newSimulation starts a cluster.
func newSimulation(t *testing.T, seed uint64, stats *statistics) *simulation {
	s := &simulation{
		t: t, random: newRandom(seed), logLines: &logBuffer{t: t}, stats: stats, versions: consistency.NewVersions(),
	}
	s.log = slog.New(slog.NewTextHandler(s.logLines, nil))
	s.mix = newMix(s.random)
	s.network = simnet.New(newRandom(s.random.Uint64()))
	s.schedule = &schedule{random: newRandom(s.random.Uint64())}
	s.invariants = newInvariants(s.failf)
	s.watchers = workload.NewWatchers(t, s.versions)
	s.leases = &leases{simulation: s, known: map[string]*leaseState{}}
	var join []string
	for i := range maxNodes {
		join = append(join, fmt.Sprint(host(i), ":", simnet.GossipPort))
	}
	for i := range maxNodes {
		name := fmt.Sprintf("n%d", i+1)
		n := &node{
			simulation: s, host: host(i), random: newRandom(s.random.Uint64()), content: newContent(),
			starting: make(chan struct{}, 1),
			config: cluster.Config{
				DataDir: t.TempDir(), PeerAddr: fmt.Sprint(host(i), ":", simnet.PeerPort),
				Log:    s.log.With("node", name),
				Self:   peer.Info{Name: name, HTTPAddr: host(i) + ":80"},
				Gossip: gossip.Config{Listen: join[i], Join: join},
				Raft: consensus.Config{
					Multiplier: s.mix.multiplier, SnapshotThreshold: s.mix.snapshotThreshold,
					TrailingLogs: s.mix.trailingLogs,
					// Idle nodes need less CPU time.
					ReadIndexInterval: 5 * time.Second,
					TuneRaft:          func(c *raft.Config) { c.SnapshotInterval = snapshotInterval },
				},
			},
		}
		if i < s.mix.voters {
			n.config.Self.BootstrapExpect = s.mix.voters
			n.isMember.Store(true)
		}
		s.nodes = append(s.nodes, n)
	}
	return s
}

func host(i int) string { return fmt.Sprintf("10.0.0.%d", i+1) }

func (s *simulation) nodeAt(address net.Addr) *node {
	ip, _, _ := net.SplitHostPort(address.String())
	return s.nodes[slices.IndexFunc(s.nodes, func(n *node) bool { return n.host == ip })]
}

func (s *simulation) members() []*node { return s.membersExcept() }

func (s *simulation) membersExcept(except ...*node) []*node {
	return slices.DeleteFunc(slices.Clone(s.nodes), func(n *node) bool {
		return !n.isMember.Load() || slices.Contains(except, n)
	})
}

// startMembers starts the members that do not run.
func (s *simulation) startMembers() {
	for _, n := range s.members() {
		n.start()
	}
}

// failf reports the first failure of a cluster. Later ones are mostly its consequences.
func (s *simulation) failf(format string, args ...any) {
	if !s.t.Failed() {
		s.log.Error("FAILURE")
		s.t.Errorf(format, args...)
	}
}

func (s *simulation) run() {
	ctx, cancel := context.WithCancel(context.Background())
	s.awaitHealthy()
	s.leases.run(ctx, 6)
	for range 3 {
		w := &watcher{simulation: s, random: newRandom(s.random.Uint64())}
		s.watchers.Start(w.follow)
	}
	for round, start := 1, time.Now(); time.Since(start) < clusterLifetime && !s.t.Failed(); round++ {
		s.runRound(round)
		time.Sleep(s.duration(0, s.mix.roundPause))
	}

	cancel()
	s.watchers.Stop()
	s.running.Wait()
	s.stop()
}

// stop kills all nodes, and prints the log after a failure.
func (s *simulation) stop() {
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
		s.t.Logf("multiplier %d, snapshot threshold %d, trailing logs %d; last log lines:\n%s",
			s.mix.multiplier, s.mix.snapshotThreshold, s.mix.trailingLogs, s.logLines)
	}
}

// runRound injects faults up to six times while clients use new services. It then checks the results.
func (s *simulation) runRound(number int) {
	s.log.Info("round starts", "round", number)
	round := workload.NewRound(s.t, number, 3, s.versions)
	s.startClients(round)
	for range 1 + s.random.IntN(6) {
		time.Sleep(s.duration(0, 200*time.Millisecond))
		s.injectFaults()
		s.awaitHealthy()
	}
	round.Stop()
	if s.t.Failed() {
		return
	}
	s.eventually(2*s.recoveryTime(), s.compareStates)
	for _, n := range s.members() {
		if _, err := round.ReadAll(n.process().discover); err != nil {
			s.failf("%s, after all faults have ended: %v", n.config.Self.Name, err)
		}
	}
	if err := round.Check(time.Hour); err != nil {
		s.failf("round %d: %v", number, err)
	}
	calls, unknown := round.History.Len()
	s.stats.rounds.Add(1)
	s.stats.calls.Add(int64(calls))
	s.stats.unknown.Add(int64(unknown))
}

// injectFaults causes a moment, injects one to three faults, and ends them after some time.
func (s *simulation) injectFaults() {
	s.leases.setHealthy(false)
	moment := oneOf(s.random, s.mix.moments...)
	majorityWorks := moment.scope != severalNodes && s.allVote()
	involved, end := s.awaitMoment(moment)
	if s.mix.losesResponses { // The node is not a victim: the leader retries, so it still counts for a majority.
		end = both(s.injectFault(lostResponses, involved[1]), end)
	}
	var victims, mayBlockAsLeader []*node
	for i := range oneOf(s.random, 1, 1, 2, 3) {
		if i > 0 {
			time.Sleep(oneOf(s.random, 0, s.duration(0, s.mix.longestFault/2)))
			involved = append(involved, s.leader(), s.anyNode())
		}
		f, victim := oneOf(s.random, s.mix.faults...), oneOf(s.random, involved...)
		end = both(s.injectFault(f, victim), end)
		victims = append(victims, victim)
		if f.scope == oneFollower {
			mayBlockAsLeader = append(mayBlockAsLeader, victim)
		}
		majorityWorks = majorityWorks && f.scope != severalNodes
	}
	time.Sleep(s.duration(s.mix.longestFault/5, s.mix.longestFault))
	if healthy := s.membersExcept(victims...); majorityWorks && len(healthy) > len(s.members())/2 &&
		s.random.IntN(2) == 0 {
		s.awaitMajority(healthy, mayBlockAsLeader)
	}
	end()
}

// recoveryTime limits how long the cluster may need after the last fault until writes succeed.
func (s *simulation) recoveryTime() time.Duration {
	return time.Duration(max(2, s.mix.multiplier)) * 5 * time.Second
}

// membershipTime limits how long a change of the members may take after the last fault.
func (s *simulation) membershipTime() time.Duration { return time.Minute + 2*s.recoveryTime() }

// eventually retries a check until it succeeds. It fails the test after the limit.
func (s *simulation) eventually(limit time.Duration, check func() error) {
	for start := time.Now(); !s.t.Failed(); time.Sleep(100 * time.Millisecond) {
		err := check()
		if err == nil {
			return
		}
		if time.Since(start) > limit {
			s.failf("after %s: %v", time.Since(start), err)
		}
	}
}

// awaitMajority waits until the nodes without a fault take writes. A leader whose disk hangs must end first.
func (s *simulation) awaitMajority(healthy, mayBlockAsLeader []*node) {
	s.stats.majorities.Add(1)
	// The faulty nodes may be elected one after the other. Each waits for its commit, and tests its links.
	resignationTime := time.Duration(7*s.mix.multiplier+8) * time.Second
	limit := max(s.recoveryTime()+5*time.Second, time.Duration(s.resigning)*resignationTime)
	if slices.ContainsFunc(s.members(), func(n *node) bool {
		p := n.process()
		return p != nil && p.disk.hangsFor() > 0
	}) {
		limit += time.Duration(s.mix.multiplier) * 10 * time.Second
	}
	s.eventually(limit, func() error {
		blocked := slices.ContainsFunc(mayBlockAsLeader, func(n *node) bool {
			p := n.process()
			return p != nil && p.member.IsLeader()
		})
		if !blocked && !s.takesLargeWrites(healthy) {
			return errors.New("a healthy majority takes no writes")
		}
		return nil
	})
}

// awaitHealthy starts all members after the last fault has ended. It waits until a write on each of them succeeds, and
// each has applied these writes.
func (s *simulation) awaitHealthy() {
	s.startMembers()
	start := time.Now()
	s.eventually(s.recoveryTime(), func() error {
		s.startMembers() // A node may just have exited because of its disk.
		if !s.writable(s.members(), 2*time.Second) {
			return errors.New("writes still fail after the last fault")
		}
		return nil
	})
	s.stats.addRecovery(time.Since(start))
	written := s.leader().applied()
	s.eventually(2*s.recoveryTime(), func() error {
		for _, n := range s.members() {
			if n.applied() < written {
				return fmt.Errorf("%s has not caught up after the last fault: it has index %d of %d",
					n.config.Self.Name, n.applied(), written)
			}
		}
		return nil
	})
	for _, n := range s.members() {
		s.invariants.checkLog(n.process())
	}
	s.log.Info("cluster is healthy", "after", time.Since(start))
	s.leases.setHealthy(true)
}

// compareStates returns an error unless all members and all watchers have the same state.
func (s *simulation) compareStates() error {
	members := s.members()
	first := members[0].process().machine.State()
	for _, n := range members[1:] {
		if state := n.process().machine.State(); state.Index != first.Index || state.Hash() != first.Hash() {
			return fmt.Errorf("%s has state %s at index %d, %s has %s at index %d",
				n.config.Self.Name, state.Hash(), state.Index, members[0].config.Self.Name, first.Hash(), first.Index)
		}
	}
	for service := range first.Registry.Services() {
		if err := s.watchers.Compare(service.Name(), slices.Collect(service.Instances())); err != nil {
			return err
		}
	}
	return nil
}

// logBuffer keeps the last lines of a log before the test has failed.
type logBuffer struct {
	t *testing.T

	mu    sync.Mutex
	lines []string
}

const maxLogLines = 1500

func (b *logBuffer) Write(line []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.t.Failed() {
		return len(line), nil
	}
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
	rounds, calls, unknown, writes, retried atomic.Int64
	heartbeats, expired, events, watches    atomic.Int64
	held, majorities                        atomic.Int64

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
	return fmt.Sprintf(
		"%d rounds, %d calls, %d with an unknown result; %d writes acknowledged, %d retried with their key; "+
			"%d heartbeats acknowledged, %d leases expired; %d events in %d watches; "+
			"%d messages held back; %d checks of a healthy majority; longest time without a write after "+
			"the last fault "+
			"%s; faults: %s",
		s.rounds.Load(), s.calls.Load(), s.unknown.Load(), s.writes.Load(), s.retried.Load(),
		s.heartbeats.Load(), s.expired.Load(), s.events.Load(), s.watches.Load(),
		s.held.Load(), s.majorities.Load(), s.maxRecovery.Round(time.Millisecond), strings.Join(faults, ", "))
}
