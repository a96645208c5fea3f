package membership

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/store"
)

// callRemove asks the leader to remove a node.
const callRemove = "remove"

// quorumCheckTimeout is how long the other voters may take to respond before a voter is removed.
const quorumCheckTimeout = 2 * time.Second

type removeRequest struct {
	RaftID string `json:"raft_id"`
	Force  bool   `json:"force,omitempty"`
	Reason string `json:"reason,omitempty"`
}

// RemoveNode removes a node from the cluster permanently, given by the name that [Member.Nodes] shows or by its Raft id. It can
// be called on any node. If the node is the leader, it first transfers its leadership.
//
// The error is [fault.ErrNodeNotFound], or [fault.ErrConflict] if several nodes have the name or the other voters would have
// no quorum. The parameter force skips the check of the quorum. The reason is recorded in the event of the removal.
func (m *Member) RemoveNode(ctx context.Context, node string, force bool, reason string) (api.RemoveNodeResponse, error) {
	found, err := m.findNode(ctx, node)
	if err != nil {
		return api.RemoveNodeResponse{}, err
	}
	request, err := json.Marshal(removeRequest{found.RaftID, force, reason})
	if err != nil {
		return api.RemoveNodeResponse{}, err
	}
	_, err = m.CallLeader(ctx, callRemove, request)
	return api.RemoveNodeResponse{ID: found.ID, RaftID: found.RaftID}, err
}

func (m *membership) handleRemove(ctx context.Context, request removeRequest) ([]byte, error) {
	if err := m.lockServers(ctx); err != nil {
		return nil, err
	}
	defer m.unlockServers()
	if !m.raft.isLeader() {
		return nil, fault.ErrNotLeader
	}
	s, ok := serverIn(m.raft.servers(), raft.ServerID(request.RaftID))
	if !ok {
		return nil, unknownNodeError(request.RaftID)
	}
	if err := m.checkQuorumWithout(ctx, s, request.Force); err != nil {
		return nil, err
	}
	if string(s.ID) == m.raft.id {
		if _, err := m.transferrer.transferLeadership(ctx, m.transferrer.transferCandidates(), "the node is being removed"); err != nil {
			return nil, err
		}
		return nil, fault.ErrNotLeader // so that the caller asks the new leader
	}
	m.removals.add(s.ID, store.CauseOperator, request.Reason)
	if err := m.removeServer(ctx, s.ID); err != nil {
		return nil, err
	}
	m.log.Info("a node was removed by request", "node", m.directory.nameOf(request.RaftID), "raft_id", s.ID, "forced", request.Force)
	return nil, nil
}

// checkQuorumWithout returns an error if the cluster would lose its quorum without a server.
func (m *membership) checkQuorumWithout(ctx context.Context, s raft.Server, force bool) error {
	if s.Suffrage != raft.Voter {
		return nil
	}
	others := slices.DeleteFunc(m.raft.voters(), func(other raft.Server) bool { return other.ID == s.ID })
	name := m.directory.nameOf(string(s.ID))
	if len(others) == 0 {
		return fmt.Errorf("%w: node %q is the only voter and can't be removed", fault.ErrConflict, name)
	}
	if force {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, quorumCheckTimeout)
	defer cancel()
	responded := len(m.directory.fetchStatuses(ctx, others))
	if needed := len(others)/2 + 1; responded < needed {
		return fmt.Errorf("%w: without node %q, %d of %d voters must respond, and %d do: the cluster would lose its quorum; "+
			"start other nodes again, or remove the dead ones first", fault.ErrConflict, name, needed, len(others), responded)
	}
	return nil
}

// removeServer removes a server from the configuration. The caller must hold [membership.lockServers].
func (m *membership) removeServer(ctx context.Context, id raft.ServerID) error {
	err := m.raft.await(ctx, m.raft.RemoveServer(id, 0, enqueueTimeout))
	switch {
	case err == nil:
		return nil
	case errors.Is(err, ctx.Err()):
		return fault.Unknown(fmt.Errorf("%w while the removal was being replicated", fault.ErrTimeout))
	default:
		return appendError(err)
	}
}

// removals has the reasons why this node has removed servers.
type removals struct {
	mu   sync.Mutex
	byID map[string]removal
}

type removal struct{ cause, reason string }

// add must be called before the server is removed.
func (r *removals) add(id raft.ServerID, cause, reason string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byID == nil {
		r.byID = map[string]removal{}
	}
	r.byID[string(id)] = removal{cause, shorten(reason)}
}

func (r *removals) get(id string) removal {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.byID[id]
}

// removedError is the error of a process that takes no part in its cluster any more, a [fault.ErrNotReady].
type removedError string

func (e removedError) Error() string { return string(e) }

func (removedError) Is(target error) bool { return target == fault.ErrNotReady }

// removalWatcher stops Raft on a node that was removed from its cluster, or refused as a copy. The process keeps running and
// says why, because a process manager would start it again and again.
type removalWatcher struct {
	identity   *identity
	raft       *raftNode
	gossip     *gossip
	leadership *leadership
	directory  *directory
	log        *slog.Logger

	removed atomic.Pointer[removedError] // nil while this node takes part
}

// Removed returns an error, a [fault.ErrNotReady], if this node was removed from its cluster or refused as a copy. That is final
// for this process.
func (w *removalWatcher) Removed() error {
	if e := w.removed.Load(); e != nil {
		return *e
	}
	return nil
}

// run finds out whether this node was removed or refused, until ctx ends. Leaders do not tell the servers that they remove, so
// a node without a leader asks the other nodes.
func (w *removalWatcher) run(ctx context.Context) {
	leaderless := 0 // consecutive checks
	for w.Removed() == nil && concurrent.Sleep(ctx, checkInterval) {
		if refusal := w.directory.refusedAsCopy.Load(); refusal != nil {
			w.setRemoved(fmt.Sprintf("%s. Stop this copy. To make a separate cluster of it, run 'muster recover' on it. "+
				"If it is the original, stop the other process and start this one again", *refusal))
			// No node may take this process for the member while the original restarts.
			_ = w.directory.port.StopServing(ctx) // It only closes connections.
			_ = w.raft.stop(w.directory.port)     // Close returns the error.
			return
		}
		leader, _ := w.leadership.Leader()
		if leader != "" || w.identity.joinedCluster() == "" {
			leaderless = 0
			continue
		}
		if leaderless++; leaderless > 1 && w.askRemoved(ctx) {
			w.setRemoved(fmt.Sprintf("this node was removed from cluster %s, and its data is no longer updated. "+
				"Stop it, or empty its data directory and start it again to let it join as a new node", w.identity.joinedCluster()))
			if err := w.raft.Shutdown().Error(); err != nil {
				w.log.Warn("Raft could not be stopped", "error", err)
			}
		}
	}
}

func (w *removalWatcher) setRemoved(reason string) {
	w.removed.Store(new(removedError(reason)))
	w.log.Warn(reason)
}

// askRemoved asks all nodes until the leader responds.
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
		ctx, cancel := context.WithTimeout(ctx, joinTimeout)
		response, err := w.directory.Call(ctx, id, callRole, []byte(w.raft.id))
		cancel()
		if err == nil {
			return role(response) == roleNone
		}
	}
	return false
}
