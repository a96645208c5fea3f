package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/internal/rpc"
)

// nodeCall is a call that only one node can handle, such as the acknowledgement of a watch. A load balancer may send it to any
// node, so the call names its node, and the others relay it.
type nodeCall[Request, Response any] struct {
	peers   Peers
	method  rpc.Method[Request, Response]
	timeout time.Duration // shorter than that of clients, so that they learn which node is unresponsive
	handler func(context.Context, Request) (Response, error)
}

// newNodeCall returns a call that this node handles with a function, also for other nodes.
func newNodeCall[Request, Response any](
	peers Peers, name string, timeout time.Duration, handler func(context.Context, Request) (Response, error),
) nodeCall[Request, Response] {
	method := rpc.Method[Request, Response](name)
	method.Handle(peers, handler)
	return nodeCall[Request, Response]{peers, method, timeout, handler}
}

// on returns the response of the node with a Raft ID. The error is that of its handler, [fault.ErrNodeNotFound] if the node is not a
// member, or [fault.ErrTimeout] if it does not respond.
func (c nodeCall[Request, Response]) on(ctx context.Context, raftID string, request Request) (response Response, err error) {
	if raftID == c.peers.RaftID() {
		return c.handler(ctx, request)
	}
	node, isMember := c.peers.NodeNames()[raftID]
	if !isMember {
		return response, fmt.Errorf("%w: %q is not a member of the cluster of the node that responds", fault.ErrNodeNotFound, raftID)
	}
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	response, err = c.method.Call(ctx, c.peers, raftID, request)
	switch {
	case err == nil, errors.Is(err, api.ErrWatchNotFound), errors.Is(err, api.ErrForbidden), errors.Is(err, fault.ErrConflict):
		// These are the only errors that the handlers return.
	default:
		reason := err.Error() // Not wrapped: an error of the connection must not decide the code that the caller gets.
		err = fault.Unknown(fmt.Errorf("%w: the call was relayed to %s, which does not respond: %s", fault.ErrTimeout, node, reason))
	}
	return response, err
}

// nodeCalls are all calls that name the node which must handle them.
type nodeCalls struct {
	self     nodeCall[struct{}, api.Self]
	diagnose nodeCall[struct{}, api.Diagnosis]
	watch    nodeCall[watchUpdate, struct{}]
}

func newNodeCalls(n *Node) nodeCalls {
	return nodeCalls{
		self: newNodeCall(n.peers, "node-self", 2*time.Second, func(context.Context, struct{}) (api.Self, error) {
			return n.Self(), nil
		}),
		diagnose: newNodeCall(n.peers, "node-diagnose", 5*time.Second, func(ctx context.Context, _ struct{}) (api.Diagnosis, error) {
			return n.config.Admin.Diagnose(ctx), nil
		}),
		watch: newNodeCall(n.peers, "watch-update", 2*time.Second, n.updateOwnWatch),
	}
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
