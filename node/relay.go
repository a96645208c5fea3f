package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster/rpc"
)

// Calls that only one node can handle. A load balancer may send the request to any node, so the
// request names the node that must handle it, and any other node relays it there. For
// callEvents, this node chooses the receiver.
const (
	callSelf     rpc.Method[rpc.None, api.Self]           = "node-self"
	callDiagnose rpc.Method[rpc.None, api.Diagnosis]      = "node-diagnose"
	callEvents   rpc.Method[rpc.None, []api.ClusterEvent] = "node-events"
	callWatch    rpc.Method[watchUpdate, rpc.None]        = "watch-update"
)

// These timeouts are shorter than the timeouts of clients, so that a client learns which node is
// unresponsive.
const (
	relayTimeout     = 2 * time.Second
	diagnosisTimeout = 5 * time.Second
)

// relayTo returns a sender to the node with a Raft ID. The sender returns the error of the handler,
// [fault.ErrNodeNotFound] if the node is not a member, or [fault.ErrTimeout] if it does not
// respond.
func (n *Node) relayTo(raftID string, timeout time.Duration) rpc.Sender {
	return func(ctx context.Context, name string, request []byte) ([]byte, error) {
		if raftID == n.peers.RaftID() {
			return n.peers.Call(ctx, raftID, name, request)
		}
		node, isMember := n.peers.NodeNames()[raftID]
		if !isMember {
			return nil, fmt.Errorf("%w: %q is not a member of this node's cluster",
				fault.ErrNodeNotFound, raftID)
		}
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		response, err := n.peers.Call(ctx, raftID, name, request)
		if err == nil || isHandlerError(err) {
			return response, err
		}

		// The error is not wrapped, because an error of the connection must not decide the code
		// that the caller gets.
		reason := err.Error()
		err = fmt.Errorf("%w: request was relayed to node %s, which did not respond: %s",
			fault.ErrTimeout, node, reason)
		return nil, fault.Unknown(err)
	}
}

// isHandlerError reports whether an error comes from the handler of a relayed call.
// The handlers return no others.
func isHandlerError(err error) bool {
	return errors.Is(err, api.ErrWatchNotFound) ||
		errors.Is(err, api.ErrForbidden) ||
		errors.Is(err, fault.ErrConflict)
}

func (n *Node) handleRelayedCalls() {
	callSelf.Handle(n.peers, func(context.Context, rpc.None) (api.Self, error) { return n.Self(), nil })
	callDiagnose.Handle(n.peers, func(ctx context.Context, _ rpc.None) (api.Diagnosis, error) {
		d := n.config.Admin.Diagnose(ctx)
		d.RegistrySize = uint64(n.state().Size())
		d.RegistryCapacity = uint64(n.config.Memory.State())
		return d, nil
	})
	callEvents.Handle(n.peers, func(context.Context, rpc.None) ([]api.ClusterEvent, error) {
		return n.config.Admin.Events(), nil
	})
	callWatch.Handle(n.peers, n.updateOwnWatch)
}

// raftIDOf returns the Raft ID of the node with a name, or of this node for "".
// Any other string is taken to be a Raft ID already.
func (n *Node) raftIDOf(node string) string {
	if node == "" || node == n.Name() {
		return n.peers.RaftID()
	}
	for raftID, name := range n.peers.NodeNames() {
		if name == node {
			return raftID
		}
	}
	return node
}
