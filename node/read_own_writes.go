package node

import (
	"context"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/span"
)

// ownWriteWait limits how long a read waits for a write that this node has acknowledged.
const ownWriteWait = time.Second

// ownWrite is a write that this node has acknowledged.
//
// A follower gets the result of a write from the leader, usually just before it applies the write
// itself. It responds at once, and its reads wait instead. So a write costs no extra round trip, and
// a read waits only if it arrives in that moment.
type ownWrite struct {
	index uint64
	at    time.Time
}

// proposeAndRemember commits a command, and makes later reads wait for its index. That includes the
// index of a refusal, so that a caller can read the state that has caused it.
func (n *Node) proposeAndRemember(ctx context.Context, command fsm.Command) (fsm.Result, error) {
	result, err := n.log.Propose(ctx, command)
	index := max(result.Index, fault.IndexOf(err))
	for index > n.Applied() {
		last := n.acknowledged.Load()
		isCovered := last != nil && last.index >= index
		if isCovered || n.acknowledged.CompareAndSwap(last, &ownWrite{index: index, at: time.Now()}) {
			break
		}
	}
	return result, err
}

// awaitOwnWrite waits until this node has applied a write, which may be nil. It returns no error
// after its timeout, because a node must serve reads without a quorum. If the node receives no
// writes, the timeout counts from the acknowledgement, so that an outage does not slow down all
// reads.
func (n *Node) awaitOwnWrite(ctx context.Context, w *ownWrite) {
	if w == nil || n.Applied() >= w.index {
		return
	}
	timeout := ownWriteWait
	if !n.HasLeader() {
		timeout -= time.Since(w.at)
	}
	if timeout <= 0 {
		return
	}

	// Unlike other waits, this one continues during the shutdown, in which the node still serves
	// reads.
	ctx, s := span.Child(ctx, "wait for own write")
	defer s.End()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_ = n.machine.WaitForIndex(ctx, w.index)
}
