package simulation

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/musterhq/muster/internal/pause"
	"github.com/musterhq/muster/internal/testutil/simnet"
)

// faults are the faults of the simulation. Each ends when the returned function is called.
var faults = []struct {
	name   string
	inject func(*simulation) (end func())
}{
	{"leader isolated", func(s *simulation) func() { return s.isolate(s.leader()) }},
	{"node isolated", func(s *simulation) func() { return s.isolate(s.anyNode()) }},
	{"leader sends nothing", func(s *simulation) func() { return s.cutLinks(s.leader(), true, false) }},
	{"leader receives nothing", func(s *simulation) func() { return s.cutLinks(s.leader(), false, true) }},
	{"one direction between two nodes cut", func(s *simulation) func() {
		a, b := s.twoNodes()
		return s.network.Cut(a.host, b.host)
	}},
	{"two nodes disconnected", func(s *simulation) func() {
		a, b := s.twoNodes()
		return both(s.network.Cut(a.host, b.host), s.network.Cut(b.host, a.host))
	}},
	{"bad links", (*simulation).degradeLinks},
	{"leader killed", func(s *simulation) func() { s.leader().kill(false); return s.startAll }},
	{"power of the leader cut", func(s *simulation) func() { s.leader().kill(true); return s.startAll }},
	{"node killed", func(s *simulation) func() { s.anyNode().kill(s.random.IntN(2) == 0); return s.startAll }},
	{"majority killed", func(s *simulation) func() {
		a, b := s.twoNodes()
		a.kill(false)
		b.kill(true)
		return s.startAll
	}},
	{"power of all nodes cut", func(s *simulation) func() {
		for _, n := range s.nodes {
			n.kill(true)
		}
		return s.startAll
	}},
	{"slow disk", func(s *simulation) func() { return s.slowDisk(s.anyNode()) }},
	{"slow disk of the leader", func(s *simulation) func() { return s.slowDisk(s.leader()) }},
	{"leader isolated with a slow disk", func(s *simulation) func() {
		n := s.leader()
		return both(s.isolate(n), s.slowDisk(n))
	}},
	{"leadership transferred repeatedly", (*simulation).transferLeadership},
	{"node restarted repeatedly", func(s *simulation) func() { return s.restartRepeatedly(s.anyNode()) }},
}

// injectFault injects a random fault.
func (s *simulation) injectFault() (end func()) {
	f := faults[s.random.IntN(len(faults))]
	s.leases.setHealthy(false)
	s.log.Info("fault starts", "fault", f.name)
	s.stats.addFault(f.name)
	endFault := f.inject(s)
	return func() {
		s.log.Info("fault ends", "fault", f.name)
		endFault()
	}
}

func both(a, b func()) func() { return func() { a(); b() } }

// leader returns the leader, or any node if there is none.
func (s *simulation) leader() *node {
	for _, n := range s.nodes {
		if p := n.process(); p != nil && p.member.ReadyTerm() != 0 {
			return n
		}
	}
	return s.nodes[0]
}

func (s *simulation) anyNode() *node { return s.nodes[s.random.IntN(len(s.nodes))] }

func (s *simulation) twoNodes() (a, b *node) {
	order := s.random.Perm(len(s.nodes))
	return s.nodes[order[0]], s.nodes[order[1]]
}

func (s *simulation) isolate(n *node) func() { return s.cutLinks(n, true, true) }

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

// degradeLinks delays and loses packets, on two thirds of the links.
func (s *simulation) degradeLinks() (end func()) {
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

// startAll starts all nodes that do not run, in a random order.
func (s *simulation) startAll() {
	for _, i := range s.random.Perm(len(s.nodes)) {
		if s.nodes[i].process() == nil {
			s.nodes[i].start()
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

func (s *simulation) transferLeadership() (end func()) {
	return s.repeat(func(ctx context.Context, random *rand.Rand) {
		if p := s.nodes[random.IntN(len(s.nodes))].process(); p != nil {
			ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
			_, _ = p.member.TransferLeadership(ctx, "")
			cancel()
		}
		pause.For(ctx, randomDuration(random, 3*time.Second))
	})
}

func (s *simulation) restartRepeatedly(n *node) (end func()) {
	return s.repeat(func(ctx context.Context, random *rand.Rand) {
		n.kill(random.IntN(2) == 0)
		pause.For(ctx, randomDuration(random, time.Second))
		n.start()
		pause.For(ctx, randomDuration(random, 5*time.Second))
	})
}
