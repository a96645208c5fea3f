package consensus

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/cluster/rpc"
	"github.com/musterhq/muster/internal/concurrent"
)

const (
	// callTrial asks a voter whether it could commit an entry without the leader. The voter finds
	// that out by doing the same work: it sends as many bytes to the others, and has them write to
	// their disks.
	callTrial rpc.Method[trialRequest, bool] = "successor-trial"

	// callCanVote asks a node whether it takes part in elections, and its disk is fast enough.
	callCanVote rpc.Method[rpc.None, bool] = "can-vote"
)

const (
	// trialTimeout limits a trial, before the multiplier. It is well below [maxCommitWait], so that
	// a voter passes only if it is clearly faster than the leader.
	trialTimeout = 2 * time.Second

	// maxTrialBytes is about the size of the largest entry.
	maxTrialBytes = 2 << 20
)

type trialRequest struct {
	Leader string `json:"leader"` // the Raft id of the node that takes no part
	Bytes  int    `json:"bytes"`  // of the entry
}

// mayHaveSuccessor reports whether another voter passes the trial for an entry of size bytes. It is
// also true if a majority does not respond, because the fault of this leader may be what keeps it
// from asking them. With one or two voters it is always false.
func (n *Node) mayHaveSuccessor(ctx context.Context, size int) bool {
	ctx, cancel := context.WithTimeout(ctx, n.Scaled(trialTimeout+confirmTimeout))
	defer cancel()
	var unresponsive atomic.Int64
	successors := concurrent.AskEnough(ctx, n.peers.Voters(), 1, func(ctx context.Context, id string) bool {
		if id == n.id {
			return false
		}
		passed, err := callTrial.Call(ctx, n.peers, id, trialRequest{Leader: n.id, Bytes: size})
		if err != nil {
			unresponsive.Add(1)
		}
		return passed
	})
	return successors > 0 || n.isMajority(int(unresponsive.Load()))
}

func (n *Node) handleTrial(ctx context.Context, request trialRequest) (passed bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, n.Scaled(trialTimeout))
	defer cancel()
	canLead := n.whyCannotLead() == nil && n.canVote(ctx)
	if !canLead {
		return false, nil
	}

	size := min(max(request.Bytes, 0), maxTrialBytes)
	return n.majorityAgrees(ctx, func(ctx context.Context, id string) bool {
		switch id {
		case n.id:
			return true
		case request.Leader:
			return false
		}
		return n.couldReplicateTo(ctx, id, size)
	}), nil
}

// couldReplicateTo reports whether a voter could elect this node, and store its entry of size bytes.
func (n *Node) couldReplicateTo(ctx context.Context, raftID string, size int) bool {
	m, err := n.peers.Member(raftID)
	if err != nil || n.peers.Probe(ctx, m, size) != nil {
		return false
	}
	canVote, err := callCanVote.Call(ctx, n.peers, raftID, rpc.None{})
	return err == nil && canVote
}

func (n *Node) handleCanVote(ctx context.Context, _ rpc.None) (bool, error) {
	return n.canVote(ctx), nil
}

// canVote writes to the disk, and reports whether this node could store a vote in time.
func (n *Node) canVote(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, n.Scaled(slowSync))
	defer cancel()
	_, err := n.MeasureDisk(ctx)
	return err == nil && n.Diverged() == nil
}
