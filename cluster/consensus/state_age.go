package consensus

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/cluster/rpc"
	"github.com/musterhq/muster/internal/concurrent"
)

// The argument of callRecentIndex is the caller's commit index.
const callRecentIndex rpc.Method[uint64, recentConfirmation] = "recent-index"

// freshness is the age of this node's state. The time since the last contact with the leader would
// not be enough: the heartbeats of Raft carry no commit index, so a follower may get all of them
// and miss every write.
type freshness struct {
	// asOf is a time up to which this node has applied every write that was acknowledged.
	// It is nil until the node has applied a read index.
	asOf atomic.Pointer[time.Time]

	// target is the newest index from the leader, which may not be applied yet.
	target atomic.Uint64
}

// Age returns an upper bound of the age of this node's state: the node has applied every write that
// was acknowledged longer ago. It returns false if the node has not caught up since its start,
// was removed or has diverged.
func (n *Node) Age() (age time.Duration, ok bool) {
	asOf := n.reads.asOf.Load()
	if asOf == nil || n.excluded() != nil {
		return 0, false
	}
	return time.Since(*asOf), true
}

// TargetIndex returns the index that this node must apply to have caught up since its start. It is
// 0 if the node has caught up or does not know the index yet.
func (n *Node) TargetIndex() uint64 {
	if _, caughtUp := n.Age(); caughtUp {
		return 0
	}
	return n.reads.target.Load()
}

// keepFresh requests indexes until ctx ends: often until the node has caught up, then at intervals.
// Nodes whose clocks agree ask together, so the leader wakes up less often.
func (n *Node) keepFresh(ctx context.Context) {
	for n.excluded() == nil {
		n.refresh(ctx)
		interval := n.config.ReadIndexInterval
		if _, caughtUp := n.Age(); !caughtUp {
			interval = leaderRetryInterval
		}
		if !concurrent.SleepAligned(ctx, interval) {
			return
		}
	}
}

// refresh requests an index and waits until it is applied.
func (n *Node) refresh(ctx context.Context) {
	asked := time.Now()
	c, err := n.askRecent(ctx)
	if err != nil { // A leader of Muster 0.1 does not know that call either.
		asked = time.Now()
		c = recentConfirmation{}
		if c.confirmation, err = n.reads.rounds.ask(ctx); err != nil {
			return
		}
	}
	n.reads.target.Store(c.Command)
	if n.config.Machine.WaitForIndex(ctx, c.Command) == nil {
		n.reads.asOf.Store(new(asked.Add(-c.Age)))
	}
}

// recentConfirmation is a position of the leader that includes every write which was acknowledged
// more than Age ago.
type recentConfirmation struct {
	confirmation
	Age time.Duration `json:"age"`
}

var errNeedsReadIndex = errors.New("only a read index can show whether this node has caught up or diverged")

// askRecent asks the leader for a [recentConfirmation], which usually costs the leader no call.
func (n *Node) askRecent(ctx context.Context) (c recentConfirmation, err error) {
	if _, caughtUp := n.Age(); !caughtUp {
		return c, errNeedsReadIndex
	}
	ctx, cancel := context.WithTimeout(ctx, n.Scaled(readIndexWait))
	defer cancel()
	applied := n.config.Machine.Applied()
	c, err = callRecentIndex.Send(ctx, n.CallLeaderIdempotent, n.raft.CommitIndex())
	if err == nil && applied > c.Committed {
		return c, errNeedsReadIndex
	}
	return c, err
}

// handleRecentIndex takes Raft's last heartbeats as the confirmation, unless they are too old.
//
// A majority was still in this leader's term when those heartbeats were sent. So no later leader had
// acknowledged a write by then, and the leader's position includes the writes of all others.
func (n *Node) handleRecentIndex(ctx context.Context, callerCommitted uint64) (recentConfirmation, error) {
	n.notifyIfBehind(callerCommitted)
	term := n.ReadyTerm()
	age := n.sinceMajorityAccepted(term)
	c, err := n.position()
	isRecent := age <= n.config.ReadIndexInterval/3 && n.ReadyTerm() == term
	if err != nil || !isRecent {
		age = 0
		c, err = n.awaitConfirmation(ctx)
	}
	return recentConfirmation{confirmation: c, Age: age}, err
}

// sinceMajorityAccepted returns the age of the last heartbeats of a term that a majority has accepted,
// or the longest possible duration.
func (n *Node) sinceMajorityAccepted(term uint64) time.Duration {
	voters := n.peers.Voters()
	needed := len(voters) / 2 // besides this node
	hasFollowers := needed > 0 && slices.Contains(voters, n.id)
	if term == 0 || !hasFollowers {
		return math.MaxInt64
	}
	return time.Since(n.transport.AcceptedSince(term, voters, needed))
}
