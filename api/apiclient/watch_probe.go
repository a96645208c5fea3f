package apiclient

import (
	"context"
	"time"

	"github.com/musterhq/muster/api"
)

// probeMaxStale is the age of its state at which a node fails [ProbeWatch]. A node that has a
// leader confirms its state twice as often.
const probeMaxStale = time.Second

// WatchProbe is the result of [ProbeWatch].
type WatchProbe struct {
	// Index is that of the service's last change. If the service has no instances, it is the index
	// of the node's whole state.
	Index uint64

	// NodeFailed reports whether the node of the client's watch was unresponsive or had an old
	// state, while another node responded.
	NodeFailed bool
}

// ProbeWatch helps to decide whether a silent watch is broken, or whether nothing has changed. It
// asks the node of the watch for the index of a service, and hedges. The request and its response
// are small for a service of any size. The errors are those of [Discover]; the result is also valid
// with [registry.ErrServiceNotFound]. The client must have opened a watch.
func ProbeWatch(ctx context.Context, c *Client, service string) (WatchProbe, error) {
	call := untyped(Call[api.DiscoverResponse]{serviceIndexRequest(service, probeMaxStale)})
	call.timeout = probeTimeout
	call.urgent = true
	if c.endpoints.mayBeBalancer() && c.latencies.lastWasQuick() {
		// A load balancer may send every try to the frozen node, so give up early and let the next
		// probe try again. In a cluster that is known to be slow, that would only cost handshakes.
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, probeTimeout)
		defer cancel()
	}
	watched := c.endpoints.lastWatched()
	response, node, err := sendToNodes(ctx, c, call, withFirst(watched, c.nodesFor(call)))
	probe := WatchProbe{Index: response.Index, NodeFailed: node != watched}
	if err == nil {
		probe.Index = response.Body.(api.DiscoverResponse).Index
	}
	return probe, err
}

// serviceIndexRequest returns a read of a service whose response has its index, but none of its
// instances. Nodes share that response between clients. A maxStale of 0 accepts a state of any age.
func serviceIndexRequest(service string, maxStale time.Duration) request {
	const matchesNoInstance = "port == 0"
	return Query{Filter: matchesNoInstance, MaxStale: maxStale}.read(api.PathService(service))
}
