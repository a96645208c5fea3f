package consensus

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/cluster/rpc"
	"github.com/musterhq/muster/internal/concurrent"
)

const (
	// callTrial asks a voter whether it could commit an entry without the leader. The voter finds
	// that out by exchanging as many bytes with the others. Each of them also writes that much to
	// its disk.
	callTrial rpc.Method[trialRequest, bool] = "successor-trial"

	// callTestDisk asks a node for the result of [Node.testDisk] with a number of bytes.
	callTestDisk rpc.Method[int, rpc.None] = "test-disk"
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
		if errors.Is(err, peer.ErrNoResponse) || errors.Is(err, peer.ErrUnreachable) {
			unresponsive.Add(1)
		}
		return passed
	})
	return successors > 0 || n.isMajority(int(unresponsive.Load()))
}

func (n *Node) handleTrial(ctx context.Context, request trialRequest) (passed bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, n.Scaled(trialTimeout))
	defer cancel()
	size := clampTrialBytes(request.Bytes)
	canLead := n.whyCannotLead() == nil && n.testDisk(ctx, size) == nil
	if !canLead {
		return false, nil
	}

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

// couldReplicateTo reports whether a voter could elect this node, and store its entry of size
// bytes.
func (n *Node) couldReplicateTo(ctx context.Context, raftID string, size int) bool {
	m, err := n.peers.Member(raftID)
	if err != nil || n.peers.Probe(ctx, m, size) != nil {
		return false
	}
	_, err = callTestDisk.Call(ctx, n.peers, raftID, size)
	return err == nil
}

func (n *Node) handleTestDisk(ctx context.Context, size int) (rpc.None, error) {
	if err := n.Diverged(); err != nil {
		return rpc.None{}, err // This node stores no entries.
	}
	return rpc.None{}, n.testDisk(ctx, clampTrialBytes(size))
}

func clampTrialBytes(size int) int { return min(max(size, 0), maxTrialBytes) }

// testDisk returns nil if this node could store a vote in time for an election, and an entry of
// size bytes before ctx ends.
func (n *Node) testDisk(ctx context.Context, size int) error {
	vote, cancel := context.WithTimeout(ctx, n.Scaled(slowSync))
	defer cancel()
	if _, err := n.MeasureDisk(vote); err != nil {
		return err
	}
	if size <= peer.ProbeBytes {
		return nil // The vote was about as much work.
	}

	written := make(chan error, 1)
	go func() { written <- n.storage.TestWrite(size) }() // A write can't be canceled.
	select {
	case err := <-written:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}
