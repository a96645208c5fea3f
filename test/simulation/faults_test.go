package simulation

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/testutil/simnet"
)

// faultKind is a fault of the simulation. It ends when the returned function is called.
type faultKind struct {
	name   string
	scope  scope
	inject func(s *simulation, victim *node) (end func())
}

// scope says what a fault leaves of the cluster.
type scope int

const (
	oneNode      scope = iota // The other nodes must take writes, if they are a majority.
	oneFollower               // The same, unless the victim leads. A slow leader stays as long as it commits.
	severalNodes              // Writes may fail.
)

var (
	heldMessages  = faultKind{"messages held back", oneFollower, (*simulation).holdMessages}
	lostResponses = faultKind{"responses lost", oneNode, (*simulation).loseResponses}

	firewalled = faultKind{"node accepts no connections", oneNode, func(s *simulation, n *node) func() {
		return both(s.expectResignation(), s.network.Firewall(n.host))
	}}
	largeMessagesLost = faultKind{"large messages lost", oneNode, (*simulation).loseLargeMessages}
)

// faults are all faults but heldMessages and lostResponses.
var faults = []faultKind{
	firewalled,
	largeMessagesLost,
	{"node isolated", oneNode, (*simulation).isolate},
	{"node sends nothing", oneNode, func(s *simulation, n *node) func() { return s.cutLinks(n, true, false) }},
	{"node receives nothing", oneNode, func(s *simulation, n *node) func() { return s.cutLinks(n, false, true) }},
	{"one direction between two nodes cut", severalNodes, func(s *simulation, n *node) func() {
		return s.network.Cut(n.host, s.otherNode(n).host)
	}},
	{"two nodes disconnected", severalNodes, (*simulation).cutOneLink},
	{"bad links", severalNodes, (*simulation).degradeLinks},
	{"slow link", oneFollower, (*simulation).slowLink},
	{"node killed", oneNode, func(s *simulation, n *node) func() { n.kill(false); return s.startAll }},
	{"power of a node cut", oneNode, func(s *simulation, n *node) func() { n.kill(true); return s.startAll }},
	{"majority killed", severalNodes, func(s *simulation, _ *node) func() {
		members := s.members()
		for _, i := range s.random.Perm(len(members))[:len(members)/2+1] {
			members[i].kill(s.random.IntN(2) == 0)
		}
		return s.startAll
	}},
	{"power of all nodes cut", severalNodes, func(s *simulation, _ *node) func() {
		for _, n := range s.nodes {
			n.kill(true)
		}
		return s.startAll
	}},
	{"slow disk", oneFollower, (*simulation).slowDisk},
	{
		"node isolated with a slow disk", oneNode, func(s *simulation, n *node) func() {
			return both(s.isolate(n), s.slowDisk(n))
		},
	},
	{"disk hangs", oneNode, (*simulation).hangDisk},
	{
		"disk hangs and one link cut", oneNode, func(s *simulation, n *node) func() {
			return both(s.cutOneLink(n), s.hangDisk(n))
		},
	},
	{"all disks hang", severalNodes, func(s *simulation, _ *node) func() {
		end := func() {}
		for _, n := range s.nodes {
			end = both(end, s.hangDisk(n))
		}
		return end
	}},
	{"leadership transferred repeatedly", severalNodes, (*simulation).transferRepeatedly},
	{"node restarted repeatedly", oneNode, (*simulation).restartRepeatedly},
}

// injectFault injects a fault.
func (s *simulation) injectFault(f faultKind, victim *node) (end func()) {
	s.log.Info("fault starts", "fault", f.name, "victim", victim.config.Self.Name)
	s.stats.addFault(f.name)
	endFault := f.inject(s, victim)
	return func() {
		s.log.Info("fault ends", "fault", f.name)
		endFault()
	}
}

func both(a, b func()) func() { return func() { a(); b() } }

// leader returns the leader with the highest term, or any node if there is none.
func (s *simulation) leader() *node {
	leader, term := s.members()[0], uint64(0)
	for _, n := range s.members() {
		if p := n.process(); p != nil && p.member.ReadyTerm() > term {
			leader, term = n, p.member.ReadyTerm()
		}
	}
	return leader
}

func (s *simulation) anyNode() *node { return oneOf(s.random, s.members()...) }

func (s *simulation) otherNode(n *node) *node { return oneOf(s.random, s.membersExcept(n)...) }

func (s *simulation) isolate(n *node) func() { return s.cutLinks(n, true, true) }

func (s *simulation) cutOneLink(n *node) (end func()) {
	other := s.otherNode(n)
	return both(s.network.Cut(n.host, other.host), s.network.Cut(other.host, n.host))
}

func (s *simulation) cutLinks(n *node, outgoing, incoming bool) (end func()) {
	end = func() {}
	for _, other := range s.nodes {
		if other != n && outgoing {
			end = both(end, s.network.Cut(n.host, other.host))
		}
		if other != n && incoming {
			end = both(end, s.network.Cut(other.host, n.host))
		}
	}
	return end
}

func (s *simulation) expectResignation() (end func()) {
	s.resigning++
	return func() { s.resigning-- }
}

// loseLargeMessages gives the links from a node, those to it, or both a wrong MTU.
func (s *simulation) loseLargeMessages(n *node) (end func()) {
	direction := oneOf(s.random, "outgoing", "incoming", "both")
	s.log.Info("large messages are lost", "direction", direction)
	end = s.expectResignation()
	for _, other := range s.nodes {
		if direction != "incoming" {
			end = both(end, s.network.LoseLargePackets(n.host, other.host))
		}
		if direction != "outgoing" {
			end = both(end, s.network.LoseLargePackets(other.host, n.host))
		}
	}
	return end
}

// degradeLinks delays and loses packets, on two thirds of the links.
func (s *simulation) degradeLinks(*node) (end func()) {
	end = func() {}
	for _, a := range s.nodes {
		for _, b := range s.nodes {
			if a == b || s.random.IntN(3) == 0 {
				continue
			}
			s.network.SetQuality(a.host, b.host, simnet.Quality{
				Delay:  s.duration(time.Millisecond, 150*time.Millisecond),
				Jitter: s.duration(time.Millisecond, 300*time.Millisecond),
				Loss:   s.random.Float64() * 0.3,
			})
			end = both(end, func() { s.network.SetQuality(a.host, b.host, simnet.Normal()) })
		}
	}
	return end
}

// slowLink limits the rate of the connections to a node.
func (s *simulation) slowLink(n *node) (end func()) {
	slow := simnet.Normal()
	slow.BytesPerSecond = oneOf(s.random, 1<<10, 8<<10, 64<<10)
	set := func(q simnet.Quality) {
		for _, other := range s.nodes {
			s.network.SetQuality(other.host, n.host, q)
		}
	}
	set(slow)
	return func() { set(simnet.Normal()) }
}

// startAll starts all members that do not run, in a random order.
func (s *simulation) startAll() {
	members := s.members()
	for _, i := range s.random.Perm(len(members)) {
		if members[i].process() == nil {
			members[i].start()
			time.Sleep(s.duration(0, time.Second))
		}
	}
}

func (s *simulation) slowDisk(n *node) (end func()) {
	p := n.process()
	if p == nil {
		return func() {}
	}
	p.disk.setSyncTime(s.duration(20*time.Millisecond, 2*time.Second))
	return func() { p.disk.setSyncTime(time.Millisecond) }
}

func (s *simulation) hangDisk(n *node) (end func()) {
	p := n.process()
	if p == nil {
		return func() {}
	}
	return p.disk.hang()
}

// repeat calls f until the fault ends.
func (s *simulation) repeat(f func(context.Context, *rand.Rand)) (end func()) {
	ctx, cancel := context.WithCancel(context.Background())
	random := newRandom(s.random.Uint64())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for ctx.Err() == nil {
			f(ctx, random)
		}
	}()
	return func() {
		cancel()
		<-done
	}
}

// transferRepeatedly transfers the leadership to random nodes, and half of the time to one node.
func (s *simulation) transferRepeatedly(favorite *node) (end func()) {
	return s.repeat(func(ctx context.Context, random *rand.Rand) {
		if p := s.randomProcess(random); p != nil {
			ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
			_, _ = p.member.TransferLeadership(ctx, oneOf(random, "", favorite.config.Self.Name))
			cancel()
		}
		concurrent.Sleep(ctx, randomDuration(random, 3*time.Second))
	})
}

func (s *simulation) restartRepeatedly(n *node) (end func()) {
	return s.repeat(func(ctx context.Context, random *rand.Rand) {
		n.kill(random.IntN(2) == 0)
		concurrent.Sleep(ctx, randomDuration(random, time.Second))
		n.start()
		concurrent.Sleep(ctx, randomDuration(random, 5*time.Second))
	})
}
