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

// leadership follows which node is the leader.
type leadership struct {
	changes      chan bool             // whether this node became or ceased to be the leader; Raft waits for the receiver
	observations chan raft.Observation // of other changes
	raft         *raftNode

	// readyTerm is the term in which this node is the leader and has applied all entries of earlier terms, or 0.
	readyTerm atomic.Uint64

	mu      sync.Mutex
	leader  raft.ServerID // that this node follows
	since   time.Time     // when leader changed
	view    leaderView    // found out since then
	changed chan struct{} // closed when leader or the route changes
}

func newLeadership(r *raftNode) *leadership {
	return &leadership{
		raft:         r,
		changes:      make(chan bool, 16),
		observations: make(chan raft.Observation, 64),
		changed:      make(chan struct{}),
		since:        time.Now(),
	}
}

// observe starts to receive observations. Raft drops observations if the channel is full, because waiting for the receiver
// could block its shutdown. That does no harm: after each observation, update asks Raft for the current leader.
func (l *leadership) observe() {
	l.raft.RegisterObserver(raft.NewObserver(l.observations, false, func(o *raft.Observation) bool {
		switch o.Data.(type) {
		case raft.LeaderObservation, raft.FailedHeartbeatObservation, raft.ResumedHeartbeatObservation:
			return true
		}
		return false
	}))
	l.update()
}

// update asks Raft for the leader. It returns the previous and the current one.
func (l *leadership) update() (previous, leader raft.ServerID) {
	_, leader = l.raft.LeaderWithID()
	l.mu.Lock()
	defer l.mu.Unlock()
	previous = l.leader
	if previous == leader {
		return previous, leader
	}
	l.leader, l.since, l.view = leader, time.Now(), leaderView{route: route{leader: string(leader)}}
	l.signal()
	return previous, leader
}

// signal tells the goroutines that wait for a change. The caller must hold l.mu.
func (l *leadership) signal() {
	close(l.changed)
	l.changed = make(chan struct{})
}

// setView stores what was found out about the leader, unless this node follows another leader now.
func (l *leadership) setView(follows string, view leaderView) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if string(l.leader) != follows {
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

// IsLeader reports whether Raft considers this node the leader. Another node may have been elected already.
func (l *leadership) IsLeader() bool { return l.raft.isLeader() }

// ReadyTerm returns the term in which this node is the leader and has applied all entries of earlier terms, or 0. Another
// node may have been elected already.
func (l *leadership) ReadyTerm() uint64 { return l.readyTerm.Load() }

// Leader returns the Raft id of the leader that this node follows, or "" if there is none. The channel is closed when the
// leader changes, and sometimes without a change.
func (l *leadership) Leader() (raftID string, changed <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return string(l.leader), l.changed
}

// LeaderSince returns since when this node knows the current leader, or none.
func (l *leadership) LeaderSince() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.since
}

// route returns the way of requests to the leader. The channel is closed when it changes.
func (l *leadership) route() (r route, changed <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.view.route, l.changed
}

// Term returns the current Raft term.
func (l *leadership) Term() uint64 { return l.raft.CurrentTerm() }

// RaftState returns this node's role in Raft: leader, follower, candidate or shutdown.
func (l *leadership) RaftState() string { return strings.ToLower(l.raft.State().String()) }

// awaitReady sets readyTerm when a barrier has passed the state machine of a new leader. All entries of earlier terms are
// applied then. The term is compared afterwards, because this node may have lost the leadership and won another term.
func (l *leadership) awaitReady(ctx context.Context) {
	for l.raft.isLeader() {
		term := l.raft.CurrentTerm()
		err := l.raft.await(ctx, l.raft.Barrier(enqueueTryTimeout))
		if err == nil && l.raft.isLeader() && l.raft.CurrentTerm() == term {
			l.readyTerm.Store(term)
			return
		}
		if !concurrent.Sleep(ctx, leaderRetryInterval) {
			return
		}
	}
}

// LeaderURL returns the base URL of the leader's API, or "" if it is unknown. This node may not be able to reach it.
func (m *Member) LeaderURL() string {
	to, _ := m.leadership.route()
	n, _ := m.gossip.confirmedNode(to.leader)
	return n.url()
}

// LeaderName returns the name of the leader, or "" if it is unknown. This node may not be able to reach it.
func (m *Member) LeaderName() string {
	to, _ := m.leadership.route()
	if to.leader == "" {
		return ""
	}
	return m.directory.nameOf(to.leader)
}

// watchLeadership runs the tasks of the leader while this node is the leader, and logs changes, until ctx ends.
func (m *Member) watchLeadership(ctx context.Context) {
	stopTasks := func() {}
	defer func() { stopTasks() }()
	unreachable := unreachablePeers{}
	for {
		select {
		case leading := <-m.leadership.changes:
			m.stopLeading(stopTasks)
			clear(unreachable)
			if leading {
				m.contactTracker.begin(m.raft.CurrentTerm())
				stopTasks = concurrent.Start(ctx,
					m.leadership.awaitReady, m.voterManager.run, m.membership.updateAddresses, m.eventRecorder.run)
			}
		case o := <-m.leadership.observations:
			if previous, leader := m.leadership.update(); leader != previous {
				m.logLeader(previous, leader)
			}
			if id, changed := unreachable.update(o); changed && m.IsLeader() {
				m.logReachability(id, unreachable[id])
			}
		case <-ctx.Done():
			return
		}
	}
}

// stopLeading resets readyTerm before it stops the tasks, because that may take time, and again after it, because awaitReady
// may have set it meanwhile.
func (m *Member) stopLeading(stopTasks func()) {
	m.leadership.readyTerm.Store(0)
	stopTasks()
	m.leadership.readyTerm.Store(0)
	m.voterManager.health.Store(nil)
}

func (m *Member) logLeader(previous, leader raft.ServerID) {
	log := m.config.Log.With("term", m.raft.CurrentTerm())
	switch {
	case string(previous) == m.RaftID() && leader == "":
		log.Info("this node is not the leader any more")
	case leader == "":
		log.Info("this node has lost contact with the leader", "leader", m.directory.nameOf(string(previous)))
	case string(leader) == m.RaftID():
		log.Info("this node is the leader")
	default:
		log.Info("this node follows the leader", "leader", m.directory.nameOf(string(leader)))
	}
}

// unreachableAfter is how long a node must be unreachable before the log says so.
const unreachableAfter = 2 * time.Second

// unreachablePeers are the nodes that do not respond to the heartbeats of this leader. Raft reports each failed heartbeat; only
// a longer failure and the recovery are worth a log line.
type unreachablePeers map[raft.ServerID]bool

// update returns the node of an observation, and whether it became unreachable or reachable again.
func (u unreachablePeers) update(o raft.Observation) (id raft.ServerID, changed bool) {
	switch data := o.Data.(type) {
	case raft.FailedHeartbeatObservation:
		if !u[data.PeerID] && time.Since(data.LastContact) > unreachableAfter {
			u[data.PeerID] = true
			return data.PeerID, true
		}
	case raft.ResumedHeartbeatObservation:
		if u[data.PeerID] {
			delete(u, data.PeerID)
			return data.PeerID, true
		}
	}
	return "", false
}

func (m *Member) logReachability(id raft.ServerID, unreachable bool) {
	switch {
	case !unreachable:
		m.config.Log.Info("a node responds again", "node", m.directory.nameOf(string(id)))
	case m.eventRecorder.hasStopped(id):
		m.config.Log.Info("a node has stopped", "node", m.directory.nameOf(string(id)))
	default:
		m.config.Log.Warn("a node does not respond", "node", m.directory.nameOf(string(id)))
	}
}
