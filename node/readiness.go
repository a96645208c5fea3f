package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/musterhq/muster/api/fault"
)

// Ready returns nil if an orchestrator may stop the next node: this one has a valid certificate, knows a leader, has
// received everything that it had missed at its start, and votes unless it is a read replica. Otherwise the error says
// what is missing. Reads and writes do not wait for the vote.
func (n *Node) Ready() error { return n.ready(n.log.FollowError()) }

// ReadyWithoutLeader is like [Node.Ready], but a node that was ready stays so while it finds no leader.
// It still serves reads then.
func (n *Node) ReadyWithoutLeader() error {
	if _, caughtUp := n.log.Age(); !caughtUp {
		return n.Ready()
	}
	return n.ready(n.MissesWrites())
}

func (n *Node) ready(followError error) error {
	if n.ShuttingDown() {
		return ErrShuttingDown
	}
	if access := n.config.Access; access != nil && access.CertificateError != nil {
		if err := access.CertificateError(); err != nil {
			return fmt.Errorf("%w: nobody can connect to this node, because %w", fault.ErrNotReady, err)
		}
	}
	if err := cmp.Or(n.usable(), followError); err != nil {
		return err
	}
	if _, known := n.log.Age(); !known {
		return fmt.Errorf("%w: the node is catching up and has applied index %d", fault.ErrNotReady, n.Applied())
	}
	return n.log.VoteError()
}

// MissesWrites returns an error if other nodes receive new writes, and this node does not.
func (n *Node) MissesWrites() error {
	if err := n.log.FollowError(); errors.Is(err, fault.ErrNotReady) {
		return err
	}
	return nil
}

// usable returns an error if this node was removed from the cluster, or if its state is corrupted.
func (n *Node) usable() error { return cmp.Or(n.peers.Removed(), n.machine.Healthy()) }

// ErrShuttingDown is the error of calls that [Node.BeginShutdown] has ended.
var ErrShuttingDown = fmt.Errorf("%w: the node is stopping; ask another one", fault.ErrNotReady)

// BeginShutdown makes the node not ready, and ends all calls that may take long: watches, waiting reads, drains and
// restores. Other calls still work, so that front ends can finish their requests.
func (n *Node) BeginShutdown() { n.beginShutdown() }

// ShuttingDown reports whether [Node.BeginShutdown] was called.
func (n *Node) ShuttingDown() bool { return n.shutdown.Err() != nil }

// OnShutdown calls f in a new goroutine when the shutdown begins, unless the returned function is called before.
func (n *Node) OnShutdown(f func()) (unregister func() bool) { return context.AfterFunc(n.shutdown, f) }

// untilShutdown returns a context that also ends when the shutdown begins, with the cause [ErrShuttingDown].
func (n *Node) untilShutdown(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	unregister := n.OnShutdown(func() { cancel(ErrShuttingDown) })
	return ctx, func() {
		unregister()
		cancel(nil)
	}
}
