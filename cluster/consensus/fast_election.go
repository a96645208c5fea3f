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
	"github.com/musterhq/muster/internal/backoff"
	"github.com/musterhq/muster/internal/concurrent"
)

// callLeaderGone asks a voter to confirm that a leader is gone. The voter responds as soon as it
// agrees or is in a later term, and otherwise not at all.
const callLeaderGone rpc.Method[leaderTerm, pollResponse] = "leader-gone"

const (
	// silenceTimeout is how long a leader may send nothing until it counts as gone, before the
	// multiplier. The leader sends a heartbeat every 100 ms, so it survives a pause of 300 ms.
	silenceTimeout = 410 * time.Millisecond

	// pollTimeout is how long a poll waits for voters that are unresponsive or disagree, before the
	// multiplier.
	pollTimeout = 100 * time.Millisecond

	// The pause between two probes of a leader doubles from firstProbePause to probeInterval. The
	// kernel closes the sockets of a process one by one, so the first probe often meets a connection
	// that is about to end. That lasts less than a millisecond.
	firstProbePause = 500 * time.Microsecond
	probeInterval   = 5 * time.Millisecond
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
	StaysOut  bool   `json:"stays_out"` // see [resignationMonitor]
	NoLeader  bool   `json:"no_leader"` // Raft's timeout has passed, so this voter no longer polls
}

// watchLeaderLiveness starts an election without waiting for Raft's timeout if the leader is gone:
// its process has exited, or it is silent. Raft would notice that after 0.5 to 1.5 s on each node.
//
// A voter that loses contact with the leader polls the other voters. If a majority finds the leader
// gone, the voter with the most recent log becomes a candidate. The poll takes the place of the
// pre-vote, which voters refuse while they have a leader. The vote itself is Raft's, so a wrong
// poll can only cause a needless election. If the poll or the election fails, Raft's timeouts
// apply.
func (n *Node) watchLeaderLiveness(ctx context.Context) {
	for ctx.Err() == nil {
		_, leaderChanged := n.Leader()
		var silenceDue <-chan time.Time
		if l := n.currentLeader(); l.Leader != "" && l.Leader != n.id {
			if slices.Contains(n.peers.Voters(), n.id) {
				n.replaceIfGone(ctx, l)
			}
			wait := n.untilSilent(l.Leader)
			if wait <= 0 {
				wait = n.Scaled(pollTimeout) // The poll is over. Leave time for the election.
			}
			silenceDue = time.After(wait)
		}
		select {
		case <-silenceDue:
		case <-n.peers.Port.RaftDisconnected():
		case <-leaderChanged:
		case <-ctx.Done():
		}
	}
}

func (n *Node) currentLeader() leaderTerm {
	_, leader := n.raft.LeaderWithID()
	return leaderTerm{Leader: string(leader), Term: n.raft.CurrentTerm()}
}

// replaceIfGone polls the voters until a majority responds, the leader has changed or is back,
// or Raft's own timeout is due.
func (n *Node) replaceIfGone(ctx context.Context, l leaderTerm) {
	ctx, cancel := context.WithTimeout(ctx, n.Scaled(workaround.HeartbeatTimeout))
	defer cancel()
	for n.currentLeader() == l && n.hasLostContact(l.Leader) {
		responses := n.poll(ctx, l)
		_, selfResponded := responses[n.id]
		if selfResponded && n.isMajority(len(responses)) {
			stillGone := n.currentLeader() == l && n.hasLostContact(l.Leader)
			if stillGone && chooseCandidate(responses, l.Term) == n.id {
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
// majority, so that every voter that polls chooses the same candidate. It leaves out the voters
// that were unreachable already.
func (n *Node) poll(ctx context.Context, l leaderTerm) map[string]pollResponse {
	ctx, cancel := context.WithTimeout(ctx, n.Scaled(pollTimeout))
	defer cancel()
	followers := slices.DeleteFunc(n.peers.Voters(), func(id string) bool {
		return id == l.Leader || n.peers.Get(id).Unreachable()
	})
	return concurrent.AskAll(followers, func(id string) (pollResponse, error) {
		return callLeaderGone.Call(ctx, n.peers, id, l)
	})
}

// chooseCandidate returns the voter with the most recent log. Of equal logs, the priority and then
// the highest Raft id win. It returns "" if a voter is in a later term: an election has begun, and
// a second candidate would split the votes.
func chooseCandidate(responses map[string]pollResponse, term uint64) (candidate string) {
	for id, response := range responses {
		if response.Term > term {
			return ""
		}
		best := responses[candidate]
		order := cmp.Or(
			cmp.Compare(response.LastTerm, best.LastTerm),
			cmp.Compare(response.LastIndex, best.LastIndex),
			cmp.Compare(response.priority(), best.priority()),
			cmp.Compare(id, candidate),
		)
		if order > 0 {
			candidate = id
		}
	}
	return candidate
}

// priority decides between voters with equal logs. It can't come before the log, because a voter
// refuses a candidate with an older log than its own.
func (r pollResponse) priority() int {
	switch {
	case r.StaysOut:
		return 0
	case r.NoLeader: // It would not learn that it is the candidate.
		return 1
	default:
		return 2
	}
}

func (n *Node) handleLeaderGone(ctx context.Context, l leaderTerm) (pollResponse, error) {
	if err := n.Diverged(); err != nil {
		return pollResponse{}, err
	}
	pauses := backoff.New(firstProbePause, probeInterval).WithJitter(0)
	for n.raft.CurrentTerm() <= l.Term && !n.isGone(ctx, l.Leader) {
		if !pauses.Wait(ctx) {
			return pollResponse{}, ctx.Err()
		}
	}

	// A new candidate has no leader either. Its term tells the two apart, and so is read second.
	noLeader := n.currentLeader().Leader == ""
	return pollResponse{
		Term:      max(n.raft.CurrentTerm(), n.candidateTerm.Load()),
		LastTerm:  workaround.LastTerm(n.raft),
		LastIndex: n.raft.LastIndex(),
		StaysOut:  n.resignation.declinesLeadership.Load(),
		NoLeader:  noLeader,
	}, nil
}

// untilSilent returns how much longer a leader must send nothing to count as silent.
func (n *Node) untilSilent(leader string) time.Duration {
	return n.Scaled(silenceTimeout) - n.peers.Port.RaftSilence(leader)
}

func (n *Node) isSilent(leader string) bool { return n.untilSilent(leader) <= 0 }

// hasLostContact reports whether this node has a reason to start a poll about a leader.
func (n *Node) hasLostContact(leader string) bool {
	return n.isSilent(leader) || !n.peers.Port.HasRaftConnection(leader)
}

// isGone reports whether a leader is silent, or its process has exited.
func (n *Node) isGone(ctx context.Context, leader string) bool {
	if n.isSilent(leader) {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, n.untilSilent(leader))
	defer cancel()
	return n.hasExited(ctx, leader)
}

// hasExited reports whether the process that was the leader has exited. The leader's port alone
// does not show that. It can seem closed because a firewall rejects the connections of this node,
// while the connections of the leader pass. And it can be open because the process has restarted.
func (n *Node) hasExited(ctx context.Context, leader string) bool {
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
	n.log.Info("quorum agrees that the leader is down, starting election",
		"leader", n.peers.NameOf(l.Leader), "term", l.Term)
	n.candidateTerm.Store(l.Term + 1)
	request := &raft.TimeoutNowRequest{RPCHeader: n.rpcHeader()}
	err := n.transport.TimeoutNow(raft.ServerID(n.id), peer.OwnRaft, request, new(raft.TimeoutNowResponse))
	if err != nil {
		n.candidateTerm.Store(0)
		n.log.Debug("failed to start election", "error", err)
	}
}
