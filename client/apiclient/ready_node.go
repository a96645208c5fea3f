package apiclient

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/api"
)

const (
	// probeTimeout spaces the hedged tries of a probe. It allows localHedgeDelay for each of three
	// nodes, and a load balancer gets its second try after half of it.
	probeTimeout = 1500 * time.Millisecond

	// probeLifetime is how long a response shows that a node needs no probe.
	probeLifetime = time.Second

	// probeMaxStale is the age of its state at which a node fails [ProbeWatch]. A node that has a
	// leader confirms its state twice as often.
	probeMaxStale = time.Second
)

// probeNodes returns all nodes in the order in which a call tries them. Before a call that needs
// the leader, a short-lived client first looks for a node that works, with a hedged read. The call
// itself would be hedged late, as for a drain, or not at all, as for a new token. And a write that
// is sent to a frozen node stays in its socket, to be applied whenever the node resumes.
//
// If no node is ready, the first one that has responded comes first: it can wait for an election,
// or explain the problem. If none has responded, the error is that of the probe.
func (c *Client) probeNodes(ctx context.Context, call request) ([]*endpoint, error) {
	nodes := c.nodesFor(call)
	if !c.shortLived || call.kind != leaderCall || c.endpoints.respondedWithin(nodes[0], probeLifetime) {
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
	others := slices.DeleteFunc(c.nodesFor(call), func(n *endpoint) bool { return n == chosen })
	return slices.Insert(others, 0, chosen), nil
}

// WatchProbe is the result of [ProbeWatch].
type WatchProbe struct {
	// Index is that of the service's last change. If the service has no instances, it is the index of
	// the node's whole state.
	Index uint64

	// NodeFailed reports whether the node of the client's watch was unresponsive or had an old state,
	// while another node responded.
	NodeFailed bool
}

// ProbeWatch helps to decide whether a silent watch is broken, or whether nothing has changed. It
// asks the node of the watch for the index of a service, and hedges. The request and its response are
// small for a service of any size. The errors are those of [Discover]; the result is also valid with
// [registry.ErrServiceNotFound].
func ProbeWatch(ctx context.Context, c *Client, service string) (WatchProbe, error) {
	call := Call[api.DiscoverResponse]{serviceIndexRequest(service, probeMaxStale)}
	call.request.prefer = preferWatched
	call.request.timeout = probeTimeout
	call.request.urgent = true
	response, err := Do(ctx, c, call)
	index := response.Body.Index
	if err != nil {
		index = response.Index
	}
	return WatchProbe{Index: index, NodeFailed: c.endpoints.watchedIsFailing()}, err
}

// serviceIndexRequest returns a read of a service whose response has its index, but none of its
// instances. A maxStale of 0 accepts a state of any age.
func serviceIndexRequest(service string, maxStale time.Duration) request {
	return Query{Filter: "port == 0", MaxStale: maxStale}.read(api.PathService(service))
}
