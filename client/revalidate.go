package client

import (
	"context"
	"errors"
	"time"

	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

// A stream from a frozen node looks like one without changes, until a bookmark is overdue after
// 20 s. More frequent bookmarks would cost every client and node all the time. So the client checks
// its stream only when there is a reason to doubt it: when calls find no working instance.

// revalidateInterval is the shortest pause between two checks of the stream. During the outage of a
// service, all of its callers check at this rate.
const revalidateInterval = time.Second

// Revalidate makes the client check in the background whether the cached instances of a service are
// current. If the node of its stream is unresponsive or behind, the stream moves to another node,
// usually within half a second. Packages lb, mesh and grpcresolver call Revalidate when they can't
// connect to an instance or find none, and so does [Client.Discover]. Call it in the same situation
// if you connect to instances yourself.
//
// Revalidate does not block, and may be called for every failure. It causes at most one small
// request per second.
func (c *Client) Revalidate(service string) {
	select {
	case c.doubted <- service:
	default: // A check is due already, and a frozen node fails it for any service.
	}
}

// revalidateOnDemand does the work of [Client.Revalidate] until ctx ends.
func (c *Client) revalidateOnDemand(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case service := <-c.doubted:
			start := time.Now()
			c.checkStream(ctx, registry.FoldName(service))
			concurrent.Sleep(ctx, revalidateInterval-time.Since(start))
		}
	}
}

// checkStream replaces the stream if its node has failed, or if it does not deliver a change of a
// service in time. Only the latter shows that the connection is dead although the node works, or that
// a load balancer hides a frozen node.
func (c *Client) checkStream(ctx context.Context, service string) {
	if !c.cache.isStreaming(service) {
		return
	}
	probe, err := apiclient.ProbeWatch(ctx, c.calls, service)
	isEmpty := errors.Is(err, registry.ErrServiceNotFound)
	if err != nil && !isEmpty {
		return // No node could serve the stream better.
	}
	if !probe.NodeFailed {
		if !c.cache.lacksChange(service, probe.Index, isEmpty) {
			return
		}
		concurrent.Sleep(ctx, catchUpTime)
		if !c.cache.lacksChange(service, probe.Index, isEmpty) {
			return
		}
	}
	c.config.Logger.Debug("reopening a stalled watch", "service", service, "node_failed", probe.NodeFailed)
	c.cache.mu.Lock()
	defer c.cache.mu.Unlock()
	c.cache.requestReopen()
}

// isStreaming reports whether an open stream carries a service. Otherwise the client does not
// need the service, or is already looking for a node.
func (c *cache) isStreaming(service string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.services[service]
	return s != nil && s.state == streamed && !c.stream.opening && c.unavailable == nil
}

// lacksChange reports whether the cache is behind a node at which a service has changed at an index,
// or is empty at that index.
func (c *cache) lacksChange(service string, index uint64, isEmpty bool) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.services[service]
	if s == nil || s.state != streamed || c.hasReached(s, index) {
		return false
	}
	return !isEmpty || len(s.data.snapshot.Instances) > 0
}
