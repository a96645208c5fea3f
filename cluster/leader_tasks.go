package cluster

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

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
				m.contacts.begin(m.raft.CurrentTerm())
				tasks.start(ctx, m.leadership.awaitReady, m.pilot.run, m.membership.updateAddresses, m.eventRecorder.run)
			}
		case o := <-m.leadership.observations:
			if previous, leader := m.leadership.update(); leader != previous {
				m.logLeader(previous, leader)
			}
			if m.IsLeader() {
				m.logReachability(unreachable.update(o))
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
	m.pilot.health.Store(nil)
}

func (m *Member) logLeader(previous, leader raft.ServerID) {
	log := m.config.Log.With("term", m.raft.CurrentTerm())
	switch {
	case string(previous) == m.RaftID() && leader == "":
		log.Info("this node is not the leader any more")
	case leader == "":
		log.Info("this node does not hear from the leader any more", "leader", m.directory.nameOf(string(previous)))
	case string(leader) == m.RaftID():
		log.Info("this node is the leader")
	default:
		log.Info("this node follows the leader", "leader", m.directory.nameOf(string(leader)))
	}
}

// leaderTasks are the goroutines that work for the cluster while this node is the leader. It is used by one goroutine.
type leaderTasks struct {
	cancel  context.CancelFunc
	running sync.WaitGroup
}

func (t *leaderTasks) start(ctx context.Context, tasks ...func(context.Context)) {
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

func (m *Member) logReachability(id raft.ServerID, change reachability) {
	switch {
	case change == becameReachable:
		m.config.Log.Info("a node answers again", "node", m.directory.nameOf(string(id)))
	case change == becameUnreachable && m.eventRecorder.hasStopped(id):
		m.config.Log.Info("a node has stopped", "node", m.directory.nameOf(string(id)))
	case change == becameUnreachable:
		m.config.Log.Warn("a node does not answer", "node", m.directory.nameOf(string(id)))
	}
}
