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

// Calls that only one node can handle. A load balancer may send the request to any node, so it names its node, and the
// others relay it.
const (
	callSelf     rpc.Method[rpc.None, api.Self]      = "node-self"
	callDiagnose rpc.Method[rpc.None, api.Diagnosis] = "node-diagnose"
	callWatch    rpc.Method[watchUpdate, rpc.None]   = "watch-update"
)

// The timeouts are shorter than those of clients, so that they learn which node is unresponsive.
const (
	relayTimeout     = 2 * time.Second
	diagnosisTimeout = 5 * time.Second
)

// relayTo returns a sender to the node with a Raft ID. Its error is that of the handler, [fault.ErrNodeNotFound] if the
// node is not a member, or [fault.ErrTimeout] if it does not respond.
func (n *Node) relayTo(raftID string, timeout time.Duration) rpc.Sender {
	return func(ctx context.Context, name string, request []byte) ([]byte, error) {
		if raftID == n.peers.RaftID() {
			return n.peers.Call(ctx, raftID, name, request)
		}
		node, isMember := n.peers.NodeNames()[raftID]
		if !isMember {
			return nil, fmt.Errorf("%w: %q is not a member of the cluster of the node that responds", fault.ErrNodeNotFound, raftID)
		}
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		response, err := n.peers.Call(ctx, raftID, name, request)
		if err == nil || errors.Is(err, api.ErrWatchNotFound) || errors.Is(err, api.ErrForbidden) || errors.Is(err, fault.ErrConflict) {
			return response, err // These are the only errors that the handlers return.
		}
		reason := err.Error() // Not wrapped: an error of the connection must not decide the code that the caller gets.
		return nil, fault.Unknown(fmt.Errorf("%w: the call was relayed to %s, which does not respond: %s", fault.ErrTimeout, node, reason))
	}
}

func (n *Node) handleRelayedCalls() {
	callSelf.Handle(n.peers, func(context.Context, rpc.None) (api.Self, error) { return n.Self(), nil })
	callDiagnose.Handle(n.peers, func(ctx context.Context, _ rpc.None) (api.Diagnosis, error) { return n.config.Admin.Diagnose(ctx), nil })
	callWatch.Handle(n.peers, n.updateOwnWatch)
}

// raftIDOf returns the Raft ID of the node with a name, or of this node for "". It takes anything else for a Raft ID.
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
