package consensus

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

	"github.com/musterhq/muster/cluster/consensus/workaround"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/fault"
)

// callLeaderGone asks a voter to confirm that a leader is gone. The request is a [leaderTerm]. The voter sends a
// [pollResponse] as soon as it agrees or is in a later term, and otherwise none.
const callLeaderGone = "leader-gone"

const (
	// pollTimeout is how long a poll waits for voters that are unresponsive or disagree, before the multiplier.
	pollTimeout = 100 * time.Millisecond

	// probeInterval is the pause between two probes of a leader. The kernel closes the sockets of a process one by one, so the port
	// may be open for a moment after the connections have ended.
	probeInterval = 5 * time.Millisecond
)

// fastElector starts an election without waiting for Raft's timeout if the process of the leader has exited.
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

// pollResponse has the current term of a voter, and the last entry of its log.
type pollResponse struct {
	Term      uint64 `json:"term"`
	LastTerm  uint64 `json:"last_term"`
	LastIndex uint64 `json:"last_index"`
}

func (e *fastElector) run(ctx context.Context) {
	for {
		select {
		case <-e.port.RaftDisconnected():
			if l := e.currentLeader(); l.Leader != "" && l.Leader != e.raft.id && slices.Contains(e.directory.Voters(), e.raft.id) {
				e.replaceIfGone(ctx, l)
			}
		case <-ctx.Done():
			return
		}
	}
}

func (e *fastElector) currentLeader() leaderTerm {
	_, leader := e.raft.LeaderWithID()
	return leaderTerm{string(leader), e.raft.CurrentTerm()}
}

// replaceIfGone polls the voters until a majority responds, the leader has changed or is connected, or Raft's own timeout is due.
func (e *fastElector) replaceIfGone(ctx context.Context, l leaderTerm) {
	ctx, cancel := context.WithTimeout(ctx, e.raft.scaled(workaround.HeartbeatTimeout))
	defer cancel()
	for e.currentLeader() == l && !e.port.HasRaftConnection(l.Leader) {
		responses := e.poll(ctx, l)
		if _, own := responses[e.raft.id]; own && len(responses) > len(e.raft.voters())/2 {
			if chooseCandidate(responses, l.Term) == e.raft.id && e.currentLeader() == l {
				e.becomeCandidate(l)
			}
			return
		}
		if !concurrent.Sleep(ctx, probeInterval) {
			return
		}
	}
}

// poll returns the responses of the voters by Raft id. It waits for all of them, so that they all choose the same candidate.
func (e *fastElector) poll(ctx context.Context, l leaderTerm) map[string]pollResponse {
	ctx, cancel := context.WithTimeout(ctx, e.raft.scaled(pollTimeout))
	defer cancel()
	followers := slices.DeleteFunc(e.directory.Voters(), func(id string) bool { return id == l.Leader })
	return concurrent.AskAll(followers, func(id string) (response pollResponse, err error) {
		err = e.directory.callJSON(ctx, id, callLeaderGone, l, &response)
		return response, err
	})
}

// chooseCandidate returns the voter with the most recent log, and among those the one with the highest Raft id. It returns "" if
// a voter is in a later term: an election has begun, and a second candidate would split the votes.
func chooseCandidate(responses map[string]pollResponse, term uint64) (candidate string) {
	for id, a := range responses {
		if a.Term > term {
			return ""
		}
		best := responses[candidate]
		if cmp.Or(cmp.Compare(a.LastTerm, best.LastTerm), cmp.Compare(a.LastIndex, best.LastIndex), cmp.Compare(id, candidate)) > 0 {
			candidate = id
		}
	}
	return candidate
}

func (e *fastElector) handleLeaderGone(ctx context.Context, l leaderTerm) ([]byte, error) {
	for e.raft.CurrentTerm() <= l.Term && !e.isGone(ctx, l.Leader) {
		if !concurrent.Sleep(ctx, probeInterval) {
			return nil, ctx.Err()
		}
	}
	return json.Marshal(pollResponse{e.raft.CurrentTerm(), workaround.LastTerm(e.raft.Raft), e.raft.LastIndex()})
}

// isGone reports whether the process that was the leader has exited. A closed port is not enough: a firewall may reject this node's
// connections while those of the leader pass. And a leader that has restarted has an open port.
func (e *fastElector) isGone(ctx context.Context, leader string) bool {
	if e.port.HasRaftConnection(leader) {
		return false
	}
	st, err := e.directory.fetchStatus(ctx, leader)
	return errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, fault.ErrNotLeader) || err == nil && st.State != api.StateLeader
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
