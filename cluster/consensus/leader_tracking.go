package consensus

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/concurrent"
)

// observationBuffer is how many observations Raft can queue before it drops one; see
// [Node.observeLeader].
const observationBuffer = 64

// leadership tracks which node is the leader.
type leadership struct {
	observations chan raft.Observation
	readyTerm    atomic.Uint64 // the last term in which this node was a ready leader; see [Node.ReadyTerm]
	elected      chan struct{}

	mu      sync.Mutex
	leader  string        // the Raft id of the leader that this node follows
	since   time.Time     // when leader changed
	view    leaderView    // how requests reach a leader, which can be another one; reset when leader changes
	changed chan struct{} // closed when leader or the route changes
}

func newLeadership() *leadership {
	return &leadership{
		observations: make(chan raft.Observation, observationBuffer),
		elected:      make(chan struct{}, 1),
		changed:      make(chan struct{}),
		since:        time.Now(),
	}
}

// observeLeader starts to receive observations. Raft drops observations if the channel is full,
// because waiting for the receiver could block its shutdown. That does no harm: after each
// observation, updateLeader asks Raft for the current leader.
func (n *Node) observeLeader() {
	n.raft.RegisterObserver(raft.NewObserver(n.observations, false, func(o *raft.Observation) bool {
		_, ok := o.Data.(raft.LeaderObservation)
		return ok
	}))
	n.updateLeader()
}

func (n *Node) updateLeader() {
	_, leader := n.raft.LeaderWithID()
	if previous := n.follow(string(leader)); previous != string(leader) {
		n.peers.Wake()
		n.logLeader(previous, string(leader))
	}
}

// follow sets the leader, and returns the previous one.
func (l *leadership) follow(leader string) (previous string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	previous = l.leader
	if previous != leader {
		l.leader = leader
		l.since = time.Now()
		l.view = leaderView{leader: leader}
		l.signal()
	}
	return previous
}

// signal wakes the goroutines that wait for a change. The caller must hold l.mu.
func (l *leadership) signal() {
	close(l.changed)
	l.changed = make(chan struct{})
}

// setView stores what was found out about the leader, unless this node follows another leader now.
func (l *leadership) setView(follows string, view leaderView) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.leader != follows {
		return
	}
	newRoute := l.view.route != view.route
	l.view = view
	if newRoute {
		l.signal()
	}
}

func (l *leadership) currentView() leaderView {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.view
}

// IsLeader reports whether Raft considers this node the leader.
// Another node may have been elected already.
func (n *Node) IsLeader() bool { return n.raft.State() == raft.Leader }

// ReadyTerm returns the term in which this node is the leader and has applied all entries of
// earlier terms, or 0. Another node may have been elected already.
func (n *Node) ReadyTerm() uint64 {
	term := n.readyTerm.Load()
	if term == 0 || !n.IsLeader() {
		return 0
	}
	if n.Term() != term {
		return 0
	}
	return term
}

// Elected returns a channel that gets a value whenever this node becomes a ready leader; see
// [Node.ReadyTerm]. Only one goroutine may receive from it.
func (l *leadership) Elected() <-chan struct{} { return l.elected }

// Leader returns the Raft id of the leader that this node follows, or "" if there is none. The
// channel is closed when the leader changes, and sometimes without a change.
func (l *leadership) Leader() (raftID string, changed <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.leader, l.changed
}

// LeaderSince returns when this node began to follow the current leader. Without a leader, it
// returns since when there is none.
func (l *leadership) LeaderSince() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.since
}

// leaderlessFor returns for how long this node has followed no leader, or 0 if it follows one.
func (l *leadership) leaderlessFor() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.leader != "" {
		return 0
	}
	return time.Since(l.since)
}

// route returns how requests reach the leader. The channel is closed when the route changes.
func (l *leadership) route() (r route, changed <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.view.route, l.changed
}

// Term returns the current Raft term.
func (n *Node) Term() uint64 { return n.raft.CurrentTerm() }

// RaftState returns this node's role in Raft: leader, follower, candidate or shutdown.
func (n *Node) RaftState() string { return strings.ToLower(n.raft.State().String()) }

// becomeReady sets readyTerm after each election that this node wins. It first waits for a Raft
// barrier, which ensures that the state machine has applied all entries of earlier terms. It
// returns when ctx ends.
func (n *Node) becomeReady(ctx context.Context) {
	for concurrent.Receive(ctx, n.raft.LeaderCh()) {
		for n.IsLeader() && n.ReadyTerm() == 0 {
			term := n.Term()
			if err := n.await(ctx, n.raft.Barrier(enqueueTryTimeout)); err == nil {
				n.readyTerm.Store(term)
				n.notifier.wake() // The barrier may have committed entries of earlier terms.
				concurrent.Notify(n.elected)
			} else if !concurrent.Sleep(ctx, leaderRetryInterval) {
				return
			}
		}
	}
}

// KnownLeader returns the Raft id of the leader to which this node sends requests, or "".
// Unlike with [Node.Leader], it is possible that this node gets no new writes from that leader.
func (l *leadership) KnownLeader() string { return l.currentView().leader }

// watchLeadership follows the changes of the leader until ctx ends.
func (n *Node) watchLeadership(ctx context.Context) {
	for concurrent.Receive(ctx, n.observations) {
		n.updateLeader()
	}
}

func (n *Node) logLeader(previous, leader string) {
	log := n.log.With("term", n.raft.CurrentTerm())
	switch {
	case previous == n.id && leader == "":
		log.Info("lost leadership")
	case leader == "":
		log.Info("lost contact with leader", "leader", n.peers.NameOf(previous))
	case leader == n.id:
		log.Info("acquired leadership")
	default:
		log.Info("following leader", "leader", n.peers.NameOf(leader))
	}
}
