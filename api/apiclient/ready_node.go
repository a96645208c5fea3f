package apiclient

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/api"
)

const (
	// probeTimeout spaces the hedged tries of a probe, here and in [ProbeWatch]. It allows
	// localHedgeDelay for each of three nodes, and a load balancer gets its second try after half
	// of it.
	probeTimeout = 1500 * time.Millisecond

	// probeLifetime is how long a response shows that a node needs no probe.
	probeLifetime = time.Second
)

// readyNodeFirst returns all nodes in the order in which a call tries them. Before a call that
// needs the leader, a short-lived client first looks for a node that works, with a hedged read. The
// call itself would be hedged late, as for a drain, or not at all, as for a new token. And a write
// that is sent to a frozen node stays in its socket, to be applied whenever the node resumes.
//
// If no node is ready, the first one that has responded comes first: it can wait for an election,
// or explain the problem. If none has responded, the error is that of the probe.
func (c *Client) readyNodeFirst(ctx context.Context, call request) ([]*endpoint, error) {
	nodes := c.nodesFor(call)
	mayNeedProbe := c.shortLived && call.kind == leaderCall
	if !mayNeedProbe || c.endpoints.respondedWithin(nodes[0], probeLifetime) {
		return nodes, nil
	}

	probe := read(api.PathReadyz, nil)
	probe.timeout = probeTimeout
	probe.decode = func([]byte) (any, error) { return struct{}{}, nil } // A load balancer may have its own body.
	var notReady atomic.Pointer[endpoint]
	try := func(ctx context.Context, node *endpoint) (untypedResponse, error) {
		response, err := send(ctx, c, node.url, probe)
		if is[*api.Problem](err) {
			notReady.CompareAndSwap(nil, node)
		}
		return response, err
	}
	_, chosen, err := tryNodes(ctx, c, probe, nodes, try)
	if err != nil {
		if chosen = notReady.Load(); chosen == nil {
			return nil, err
		}
	}
	return withFirst(chosen, c.nodesFor(call)), nil
}
