package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"slices"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/internal/pause"
)

// callLeaderGone asks a voter to confirm that a leader is gone. The request is a [leaderTerm]. The voter answers with its
// [logEnd] as soon as it agrees, and otherwise not at all.
const callLeaderGone = "leader-gone"

const (
	// pollTimeout is how long a poll waits for voters that are silent or disagree, before the multiplier.
	pollTimeout = 100 * time.Millisecond

	// probeInterval is the pause between two probes of a leader. The kernel closes the sockets of a process one by one, so the port
	// may be open for a moment after the connections have ended.
	probeInterval = 5 * time.Millisecond
)

// fastElector starts an election without waiting for Raft's timeout if the process of the leader has ended.
//
// A voter that loses its last Raft connection from the leader polls the other voters. If a majority finds the leader gone, the
// voter with the most recent log becomes a candidate. The poll takes the place of the pre-vote, which voters refuse while they
// have a leader. The vote itself is Raft's, so a wrong poll can only cause a needless election. If the poll or the election
// fails, Raft's timeouts apply.
type fastElector struct {
	raft      *raftNode
	directory *directory
	port      *peer.Port
	log       *slog.Logger
}

// leaderTerm names a leader by its Raft id and its term.
type leaderTerm struct {
	Leader string `json:"leader"`
	Term   uint64 `json:"term"`
}

// logEnd is the last entry in the log of a voter.
type logEnd struct {
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"`
}

func (e *fastElector) run(ctx context.Context) {
	for {
		select {
		case <-e.port.RaftDisconnected():
			if l := e.current(); l.Leader != "" && l.Leader != e.raft.id {
				e.replace(ctx, l)
			}
		case <-ctx.Done():
			return
		}
	}
}

func (e *fastElector) current() leaderTerm {
	_, leader := e.raft.LeaderWithID()
	return leaderTerm{string(leader), e.raft.CurrentTerm()}
}

// replace polls the voters until this node is a candidate, the leader has changed or is connected, or Raft's own timeout is due.
func (e *fastElector) replace(ctx context.Context, l leaderTerm) {
	ctx, cancel := context.WithTimeout(ctx, e.raft.scaled(heartbeatTimeout))
	defer cancel()
	for e.current() == l && !e.port.HasRaftConnection(l.Leader) {
		if e.poll(ctx, l) && e.current() == l {
			e.becomeCandidate(l)
			return
		}
		if !pause.For(ctx, probeInterval) {
			return
		}
	}
}

// poll reports whether a majority of the voters finds the leader gone, and this node has the most recent log among them. The Raft
// id decides between equal logs. The poll waits for all voters, so that they all choose the same candidate.
func (e *fastElector) poll(ctx context.Context, l leaderTerm) bool {
	ctx, cancel := context.WithTimeout(ctx, e.raft.scaled(pollTimeout))
	defer cancel()
	voters := e.directory.Voters()
	quorum := len(voters)/2 + 1
	if !slices.Contains(voters, e.raft.id) {
		return false
	}
	followers := slices.DeleteFunc(voters, func(id string) bool { return id == l.Leader })
	agreed := concurrent.AskAll(followers, func(id string) (end logEnd, err error) {
		err = e.directory.callJSON(ctx, id, callLeaderGone, l, &end)
		return end, err
	})
	own, ok := agreed[e.raft.id]
	for id, end := range agreed {
		if cmp.Or(cmp.Compare(end.Term, own.Term), cmp.Compare(end.Index, own.Index), cmp.Compare(id, e.raft.id)) > 0 {
			return false
		}
	}
	return ok && len(agreed) >= quorum
}

func (e *fastElector) handleLeaderGone(ctx context.Context, l leaderTerm) ([]byte, error) {
	for e.raft.CurrentTerm() == l.Term {
		if e.isGone(ctx, l.Leader) {
			return json.Marshal(logEnd{e.raft.lastTerm(), e.raft.LastIndex()})
		}
		if !pause.For(ctx, probeInterval) {
			return nil, ctx.Err()
		}
	}
	return nil, errors.New("this node is in another term")
}

// isGone reports whether the process that was the leader has ended. A closed port is not enough: a firewall may reject this node's
// connections while those of the leader pass. And a leader that has restarted has an open port.
func (e *fastElector) isGone(ctx context.Context, leader string) bool {
	if e.port.HasRaftConnection(leader) {
		return false
	}
	st, err := e.directory.fetchStatus(ctx, leader)
	return errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, fault.ErrNotLeader) || err == nil && st.State != stateLeader
}

// becomeCandidate sends Raft on this node the message with which a leader transfers its leadership. Raft has no method for this.
func (e *fastElector) becomeCandidate(l leaderTerm) {
	e.log.Info("a majority finds that the leader has stopped; this node starts an election",
		"leader", e.directory.nameOf(l.Leader), "term", l.Term)
	request := &raft.TimeoutNowRequest{RPCHeader: e.directory.rpcHeader()}
	err := e.raft.transport.TimeoutNow(raft.ServerID(e.raft.id), peer.OwnRaft, request, new(raft.TimeoutNowResponse))
	if err != nil {
		e.log.Debug("the election did not start", "error", err)
	}
}
