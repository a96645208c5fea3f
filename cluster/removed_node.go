package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/internal/pause"
)

// removedError is the error of a node that was removed from its cluster, a [fault.ErrNotReady].
type removedError struct{ clusterID string }

func (e *removedError) Error() string {
	return fmt.Sprintf("this node was removed from cluster %s, and its data is no longer updated. "+
		"Stop it, or empty its data directory and start it again to let it join as a new node", e.clusterID)
}

func (*removedError) Is(target error) bool { return target == fault.ErrNotReady }

// removalWatcher stops Raft on a node that was removed from its cluster.
type removalWatcher struct {
	identity   *identity
	raft       *raftNode
	gossip     *gossip
	leadership *leadership
	directory  *directory
	log        *slog.Logger

	removed atomic.Pointer[removedError] // nil unless this node was removed
}

// Removed returns an error, a [fault.ErrNotReady], if this node was removed from its cluster. That is final.
func (w *removalWatcher) Removed() error {
	if e := w.removed.Load(); e != nil {
		return e
	}
	return nil
}

// run finds out whether this node was removed, until ctx ends. Leaders do not tell the servers that they remove, so
// a node without a leader asks the other nodes.
func (w *removalWatcher) run(ctx context.Context) {
	leaderless := 0 // consecutive checks
	for w.Removed() == nil && pause.For(ctx, checkInterval) {
		leader, _ := w.leadership.Leader()
		if leader != "" || w.identity.ClusterID() == "" {
			leaderless = 0
			continue
		}
		if leaderless++; leaderless > 1 && w.askRemoved(ctx) {
			e := &removedError{w.identity.ClusterID()}
			w.removed.Store(e)
			w.log.Warn(e.Error())
			if err := w.raft.Shutdown().Error(); err != nil {
				w.log.Warn("Raft could not be stopped", "error", err)
			}
		}
	}
}

// askRemoved asks all nodes until the leader answers.
func (w *removalWatcher) askRemoved(ctx context.Context) bool {
	members := map[string]bool{}
	for _, s := range w.raft.servers() {
		members[string(s.ID)] = true
	}
	for _, n := range w.gossip.aliveNodes() {
		members[n.RaftID] = n.ClusterID != ""
	}
	delete(members, w.raft.id)
	for id, isMember := range members {
		if !isMember {
			continue
		}
		if belongs, err := w.askIsMember(ctx, id); err == nil {
			return !belongs
		}
	}
	return false
}

func (w *removalWatcher) askIsMember(ctx context.Context, leader string) (isMember bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	answer, err := w.directory.Call(ctx, leader, callIsMember, []byte(w.raft.id))
	if err != nil {
		return false, err
	}
	return isMember, json.Unmarshal(answer, &isMember)
}

// handleIsMember answers only while no change is in progress, and if a majority confirms this leader afterwards, so that
// there can't be a newer configuration.
func (m *membership) handleIsMember(ctx context.Context, raftID []byte) ([]byte, error) {
	if err := m.lockServers(ctx); err != nil {
		return nil, err
	}
	defer m.unlockServers()
	servers := m.raft.servers()
	if _, err := m.confirmer.rounds.ask(ctx); err != nil {
		return nil, fault.ErrNotLeader
	}
	_, isMember := serverIn(servers, raft.ServerID(raftID))
	return json.Marshal(isMember)
}
