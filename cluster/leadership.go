package cluster

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// leadership follows which node is the leader.
type leadership struct {
	changes      chan bool             // whether this node became or ceased to be the leader; Raft waits for the receiver
	observations chan raft.Observation // of other changes
	observer     *raft.Observer
	raft         *raft.Raft

	// readyTerm is the term in which this node is the leader and has applied all entries of earlier terms, or 0.
	readyTerm atomic.Uint64

	mu      sync.Mutex
	leader  raft.ServerID // that this node follows
	since   time.Time     // when leader changed
	view    leaderView    // found out since then
	changed chan struct{} // closed when leader or the route changes
}

func newLeadership() *leadership {
	return &leadership{
		changes:      make(chan bool, 16),
		observations: make(chan raft.Observation, 64),
		changed:      make(chan struct{}),
		since:        time.Now(),
	}
}

// observe starts to receive observations. Raft drops observations if the channel is full, because waiting for the receiver
// could block its shutdown. That does no harm: after each observation, update asks Raft for the current leader.
func (l *leadership) observe(r *raft.Raft) {
	l.raft = r
	l.observer = raft.NewObserver(l.observations, false, func(o *raft.Observation) bool {
		switch o.Data.(type) {
		case raft.LeaderObservation, raft.FailedHeartbeatObservation, raft.ResumedHeartbeatObservation:
			return true
		}
		return false
	})
	r.RegisterObserver(l.observer)
	l.update()
}

func (l *leadership) close() {
	if l.observer != nil {
		l.raft.DeregisterObserver(l.observer)
	}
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

func (l *leadership) current() (raft.ServerID, <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.leader, l.changed
}

// IsLeader reports whether Raft considers this node the leader. Another node may have been elected already.
func (m *Member) IsLeader() bool { return m.raft.State() == raft.Leader }

// ReadyTerm returns the term in which this node is the leader and has applied all entries of earlier terms, or 0. Another
// node may have been elected already.
func (m *Member) ReadyTerm() uint64 { return m.leadership.readyTerm.Load() }

// Leader returns the Raft id of the leader that this node follows, or "" if there is none. The channel is closed when the
// leader changes, and sometimes without a change.
func (m *Member) Leader() (raftID string, changed <-chan struct{}) {
	leader, changed := m.leadership.current()
	return string(leader), changed
}

// LeaderSince returns since when this node knows the current leader, or none.
func (m *Member) LeaderSince() time.Time {
	m.leadership.mu.Lock()
	defer m.leadership.mu.Unlock()
	return m.leadership.since
}

// route returns the way of requests to the leader. The channel is closed when it changes.
func (m *Member) route() (r route, changed <-chan struct{}) {
	m.leadership.mu.Lock()
	defer m.leadership.mu.Unlock()
	return m.leadership.view.route, m.leadership.changed
}

// Term returns the current Raft term.
func (m *Member) Term() uint64 { return m.raft.CurrentTerm() }

// watchLeadership runs the tasks of the leader while this node is the leader, and logs changes, until ctx ends.
func (m *Member) watchLeadership(ctx context.Context) {
	var tasks leaderTasks
	defer tasks.stop()
	unreachable := unreachablePeers{}
	for {
		select {
		case leading := <-m.leadership.changes:
			m.stopLeading(&tasks)
			clear(unreachable)
			if leading {
				m.contact.begin(m.raft.CurrentTerm())
				tasks.start(ctx, m.awaitReady, m.runAutopilot, m.updateAddresses, m.recordEvents)
			}
		case o := <-m.leadership.observations:
			if previous, leader := m.leadership.update(); leader != previous {
				m.logLeader(previous, leader)
			}
			if !m.IsLeader() {
				continue
			}
			switch id, change := unreachable.update(o); change {
			case becameUnreachable:
				if m.hasStopped(id) {
					m.config.Log.Info("a node has stopped", "node", m.nameOf(string(id)))
				} else {
					m.config.Log.Warn("a node does not answer", "node", m.nameOf(string(id)))
				}
			case becameReachable:
				m.config.Log.Info("a node answers again", "node", m.nameOf(string(id)))
			}
		case <-ctx.Done():
			return
		}
	}
}

// stopLeading resets readyTerm before it stops the tasks, because that may take time, and again after it, because awaitReady
// may have set it meanwhile.
func (m *Member) stopLeading(tasks *leaderTasks) {
	m.leadership.readyTerm.Store(0)
	tasks.stop()
	m.leadership.readyTerm.Store(0)
	m.health.Store(nil)
}

func (m *Member) logLeader(previous, leader raft.ServerID) {
	log := m.config.Log.With("term", m.raft.CurrentTerm())
	switch {
	case string(previous) == m.RaftID() && leader == "":
		log.Info("this node is not the leader any more")
	case leader == "":
		log.Info("this node does not hear from the leader any more", "leader", m.nameOf(string(previous)))
	case string(leader) == m.RaftID():
		log.Info("this node is the leader")
	default:
		log.Info("this node follows the leader", "leader", m.nameOf(string(leader)))
	}
}

// awaitReady sets readyTerm when a barrier has passed the state machine of a new leader. All entries of earlier terms are
// applied then. The term is compared afterwards, because this node may have lost the leadership and won another term.
func (m *Member) awaitReady(ctx context.Context) {
	for m.raft.State() == raft.Leader {
		term := m.raft.CurrentTerm()
		err := m.await(ctx, m.raft.Barrier(enqueueAttempt))
		if err == nil && m.raft.State() == raft.Leader && m.raft.CurrentTerm() == term {
			m.leadership.readyTerm.Store(term)
			return
		}
		select {
		case <-time.After(leaderRetryInterval): // Raft fails at once while leadership is being transferred.
		case <-ctx.Done():
			return
		}
	}
}

// leaderTasks are the goroutines that work for the cluster while this node is the leader. It is used by one goroutine.
type leaderTasks struct {
	cancel  context.CancelFunc
	running sync.WaitGroup
}

func (t *leaderTasks) start(ctx context.Context, tasks ...func(context.Context)) {
	t.stop()
	ctx, t.cancel = context.WithCancel(ctx)
	for _, task := range tasks {
		t.running.Go(func() { task(ctx) })
	}
}

// stop waits until all tasks have ended. It can be called without any.
func (t *leaderTasks) stop() {
	if t.cancel != nil {
		t.cancel()
		t.running.Wait()
		t.cancel = nil
	}
}

// unreachableAfter is how long a node must be unreachable before the log says so.
const unreachableAfter = 2 * time.Second

// unreachablePeers are the nodes that do not answer the heartbeats of this leader. Raft reports each failed heartbeat; only
// a longer failure and the recovery are worth a log line.
type unreachablePeers map[raft.ServerID]bool

type reachability int

const (
	unchanged reachability = iota
	becameUnreachable
	becameReachable
)

func (u unreachablePeers) update(o raft.Observation) (raft.ServerID, reachability) {
	switch data := o.Data.(type) {
	case raft.FailedHeartbeatObservation:
		if !u[data.PeerID] && time.Since(data.LastContact) > unreachableAfter {
			u[data.PeerID] = true
			return data.PeerID, becameUnreachable
		}
	case raft.ResumedHeartbeatObservation:
		if u[data.PeerID] {
			delete(u, data.PeerID)
			return data.PeerID, becameReachable
		}
	}
	return "", unchanged
}
