package consensus

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster/consensus/workaround"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/cluster/rpc"
	"github.com/musterhq/muster/internal/concurrent"
)

// callLeaderGone asks a voter to confirm that a leader is gone. The voter responds as soon as it
// agrees or is in a later term, and otherwise not at all.
const callLeaderGone rpc.Method[leaderTerm, pollResponse] = "leader-gone"

const (
	// pollTimeout is how long a poll waits for voters that are unresponsive or disagree, before the
	// multiplier.
	pollTimeout = 100 * time.Millisecond

	// probeInterval is the pause between two probes of a leader. The kernel closes the sockets of a
	// process one by one, so the port may be open for a moment after the connections have ended.
	probeInterval = 5 * time.Millisecond
)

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

// watchLeaderProcess starts an election without waiting for Raft's timeout if the process of the
// leader has exited.
//
// A voter that loses its last Raft connection from the leader polls the other voters. If a majority
// finds the leader gone, the voter with the most recent log becomes a candidate. The poll takes the
// place of the pre-vote, which voters refuse while they have a leader. The vote itself is Raft's,
// so a wrong poll can only cause a needless election. If the poll or the election fails, Raft's
// timeouts apply.
func (n *Node) watchLeaderProcess(ctx context.Context) {
	for concurrent.Receive(ctx, n.peers.Port.RaftDisconnected()) {
		l := n.currentLeader()
		isFollower := l.Leader != "" && l.Leader != n.id
		if isFollower && slices.Contains(n.peers.Voters(), n.id) {
			n.replaceIfGone(ctx, l)
		}
	}
}

func (n *Node) currentLeader() leaderTerm {
	_, leader := n.raft.LeaderWithID()
	return leaderTerm{Leader: string(leader), Term: n.raft.CurrentTerm()}
}

// replaceIfGone polls the voters until a majority responds, the leader has changed or is connected,
// or Raft's own timeout is due.
func (n *Node) replaceIfGone(ctx context.Context, l leaderTerm) {
	ctx, cancel := context.WithTimeout(ctx, n.Scaled(workaround.HeartbeatTimeout))
	defer cancel()
	for n.currentLeader() == l && !n.peers.Port.HasRaftConnection(l.Leader) {
		responses := n.poll(ctx, l)
		_, selfResponded := responses[n.id]
		if selfResponded && n.isMajority(len(responses)) {
			if chooseCandidate(responses, l.Term) == n.id && n.currentLeader() == l {
				n.becomeCandidate(l)
			}
			return
		}
		if !concurrent.Sleep(ctx, probeInterval) {
			return
		}
	}
}

// isMajority reports whether this many voters are a majority.
func (n *Node) isMajority(voters int) bool {
	half := len(n.peers.Voters()) / 2
	return voters > half
}

// poll returns the responses of the voters by Raft id. It waits for all voters and not only for a
// majority, so that every voter that polls chooses the same candidate.
func (n *Node) poll(ctx context.Context, l leaderTerm) map[string]pollResponse {
	ctx, cancel := context.WithTimeout(ctx, n.Scaled(pollTimeout))
	defer cancel()
	followers := slices.DeleteFunc(n.peers.Voters(), func(id string) bool { return id == l.Leader })
	return concurrent.AskAll(followers, func(id string) (pollResponse, error) {
		return callLeaderGone.Call(ctx, n.peers, id, l)
	})
}

// chooseCandidate returns the voter with the most recent log, and of equal logs the voter with the
// highest Raft id. It returns "" if a voter is in a later term: an election has begun, and a second
// candidate would split the votes.
func chooseCandidate(responses map[string]pollResponse, term uint64) (candidate string) {
	for id, response := range responses {
		if response.Term > term {
			return ""
		}
		best := responses[candidate]
		order := cmp.Or(
			cmp.Compare(response.LastTerm, best.LastTerm),
			cmp.Compare(response.LastIndex, best.LastIndex),
			cmp.Compare(id, candidate),
		)
		if order > 0 {
			candidate = id
		}
	}
	return candidate
}

func (n *Node) handleLeaderGone(ctx context.Context, l leaderTerm) (pollResponse, error) {
	for n.raft.CurrentTerm() <= l.Term && !n.isGone(ctx, l.Leader) {
		if !concurrent.Sleep(ctx, probeInterval) {
			return pollResponse{}, ctx.Err()
		}
	}
	return pollResponse{
		Term:      n.raft.CurrentTerm(),
		LastTerm:  workaround.LastTerm(n.raft),
		LastIndex: n.raft.LastIndex(),
	}, nil
}

// isGone reports whether the process that was the leader has exited. The leader's port alone does
// not show that. It can seem closed because a firewall rejects the connections of this node, while
// the connections of the leader pass. And it can be open because the process has restarted.
func (n *Node) isGone(ctx context.Context, leader string) bool {
	if n.peers.Port.HasRaftConnection(leader) {
		return false
	}
	e := n.peers.Ask(ctx, leader)
	portClosed := errors.Is(e.Err, syscall.ECONNREFUSED)
	if portClosed || errors.Is(e.Err, fault.ErrNotLeader) {
		return true
	}
	return e.Responds() && !e.Leads()
}

// becomeCandidate makes this node start an election. Raft has no method for that, so this node
// sends itself the TimeoutNow message, with which a leader transfers its leadership.
func (n *Node) becomeCandidate(l leaderTerm) {
	n.log.Info("a majority finds that the leader has stopped; this node starts an election",
		"leader", n.peers.NameOf(l.Leader), "term", l.Term)
	request := &raft.TimeoutNowRequest{RPCHeader: n.rpcHeader()}
	err := n.transport.TimeoutNow(raft.ServerID(n.id), peer.OwnRaft, request, new(raft.TimeoutNowResponse))
	if err != nil {
		n.log.Debug("the election did not start", "error", err)
	}
}
