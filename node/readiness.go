package node

import (
	"errors"
	"fmt"

	"github.com/musterhq/muster/api/fault"
)

// Ready returns nil if an orchestrator may stop the next node: this one has a valid certificate,
// knows a leader, has received everything that it had missed at its start, and votes unless it is a
// read replica. Otherwise the error says what is missing. Reads and writes do not wait for the
// vote.
func (n *Node) Ready() error { return n.ready(n.log.FollowError()) }

// ReadyWithoutLeader is like [Node.Ready], but a node that was ready stays so while it finds no
// leader. It still serves reads then.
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
			return fmt.Errorf("%w: clients cannot connect: %w", fault.ErrNotReady, err)
		}
	}
	if err := n.usable(); err != nil {
		return err
	}
	if followError != nil {
		return followError
	}
	if _, known := n.log.Age(); !known {
		return fmt.Errorf("%w: node is still catching up (applied index %d)", fault.ErrNotReady, n.Applied())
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

// usable returns an error if this node was removed from the cluster, or if its state is corrupted
// or has diverged.
func (n *Node) usable() error {
	if err := n.peers.Removed(); err != nil {
		return err
	}
	if err := n.log.Diverged(); err != nil {
		return err
	}
	return n.machine.Healthy()
}
