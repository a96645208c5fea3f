package consensus

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
)

// freshness is the age of this node's state. The time since the last contact with the leader would
// not be enough: the heartbeats of Raft carry no commit index, so a follower may get all of them
// and miss every write.
type freshness struct {
	// asked is when this node requested the newest read index that it has applied.
	// It is nil until there is one.
	asked atomic.Pointer[time.Time]

	// target is the newest read index, which may not be applied yet.
	target atomic.Uint64
}

// Age returns an upper bound of the age of this node's state: the node has applied every write that
// was acknowledged longer ago. It returns false if the node has not caught up since its start,
// was removed or has diverged.
func (n *Node) Age() (age time.Duration, ok bool) {
	asked := n.reads.asked.Load()
	if asked == nil || n.excluded() != nil {
		return 0, false
	}
	return time.Since(*asked), true
}

// TargetIndex returns the index that this node must apply to have caught up since its start. It is
// 0 if the node has caught up or does not know the index yet.
func (n *Node) TargetIndex() uint64 {
	if _, caughtUp := n.Age(); caughtUp {
		return 0
	}
	return n.reads.target.Load()
}

// keepFresh requests read indexes until ctx ends: often until the node has caught up, then at
// intervals. Nodes whose clocks agree ask together, so the leader needs fewer confirmations.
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

// refresh requests a read index and waits until it is applied.
func (n *Node) refresh(ctx context.Context) {
	asked := time.Now()
	c, err := n.reads.rounds.ask(ctx)
	if err != nil {
		return
	}
	n.reads.target.Store(c.Command)
	if n.config.Machine.WaitForIndex(ctx, c.Command) == nil {
		n.reads.asked.Store(&asked)
	}
}
