package node

import (
	"context"
	"fmt"

	"github.com/musterhq/muster/api/fault"
)

// ErrShuttingDown is the error of calls that [Node.BeginShutdown] has ended.
var ErrShuttingDown = fmt.Errorf("%w: node is shutting down; try another node", fault.ErrNotReady)

// BeginShutdown makes the node not ready, and ends all calls that may take long: watches, waiting
// reads, drains and restores. Other calls still work, so that front ends can finish their requests.
func (n *Node) BeginShutdown() { n.beginShutdown() }

// ShuttingDown reports whether [Node.BeginShutdown] was called.
func (n *Node) ShuttingDown() bool { return n.shutdown.Err() != nil }

// OnShutdown calls f in a new goroutine when the shutdown begins, unless the returned function is
// called before.
func (n *Node) OnShutdown(f func()) (unregister func() bool) { return context.AfterFunc(n.shutdown, f) }

// untilShutdown returns a context that also ends when the shutdown begins, with the cause
// [ErrShuttingDown].
func (n *Node) untilShutdown(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	unregister := n.OnShutdown(func() { cancel(ErrShuttingDown) })
	return ctx, func() {
		unregister()
		cancel(nil)
	}
}
