package client

import (
	"context"
	"errors"
	"time"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

// A stream from a frozen node looks like one without changes, until a bookmark is overdue after
// 20 s. More frequent bookmarks would cost every client and node all the time. So the client checks
// its stream only when there is a reason to doubt it: when calls fail.

const (
	// revalidateInterval is the shortest time between two checks of the stream. During the outage
	// of a service, all of its callers check at this rate.
	revalidateInterval = time.Second

	// maxRevalidateInterval limits the backoff while no node passes the check, for example because
	// the cluster has no leader. Each such check asks all nodes.
	maxRevalidateInterval = 10 * time.Second
)

// Revalidate checks in the background whether the cached instances of a service are up to date. If
// the node that serves the watch turns out to be unresponsive or lagging, the client fails over to
// another node, usually within half a second.
//
// If you connect to instances yourself, call Revalidate whenever a connection or a call fails. The
// lb, mesh and grpcresolver packages do this automatically. [Client.Discover] also calls Revalidate
// when it finds no healthy instances.
//
// Revalidate does not block and is cheap enough to call on every failure. The client runs at most
// one check per second, and a check takes a single small request if the node is healthy.
func (c *Client) Revalidate(service string) {
	c.cache.mu.Lock()
	defer c.cache.mu.Unlock()
	if s := c.cache.services[registry.FoldName(service)]; s != nil && s.suspectedAt.IsZero() {
		s.suspectedAt = time.Now()
		concurrent.Notify(c.cache.suspected)
	}
}

// revalidateOnDemand does the work of [Client.Revalidate] until ctx ends.
func (c *Client) revalidateOnDemand(ctx context.Context) {
	for concurrent.Receive(ctx, c.cache.suspected) {
		lastSuccess := time.Now() // Only an unbroken series of failed checks leads to a backoff.
		for service := c.cache.nextSuspected(); service != "" && ctx.Err() == nil; service = c.cache.nextSuspected() {
			start := time.Now()
			if c.checkStream(ctx, service) == nil {
				lastSuccess = time.Now()
			}
			interval := min(max(time.Since(lastSuccess), revalidateInterval), maxRevalidateInterval)
			concurrent.Sleep(ctx, interval-time.Since(start))
		}
	}
}

// nextSuspected returns the service that has waited longest for its check, or "" if there is none.
// It cancels the checks that would be pointless, because the service is not on a working stream.
func (c *cache) nextSuspected() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	hasStream := !c.stream.opening && c.unavailable == nil
	var next *cachedService
	for _, s := range c.services {
		if !hasStream || s.state != streamed {
			s.suspectedAt = time.Time{}
		}
		if s.suspectedAt.IsZero() {
			continue
		}
		if next == nil || s.suspectedAt.Before(next.suspectedAt) {
			next = s
		}
	}
	if next == nil {
		return ""
	}
	next.suspectedAt = time.Time{}
	return next.name
}

// checkStream probes a service, and reopens the stream in two cases: its node has failed the probe,
// or the probe has seen a change that the stream does not deliver in time. The second case catches
// a dead connection to a working node, and a frozen node behind a load balancer.
//
// If the probe fails at every node, checkStream returns its error and keeps the stream, because no
// other node could serve it better.
func (c *Client) checkStream(ctx context.Context, service string) error {
	probe, err := apiclient.ProbeWatch(ctx, c.calls, service)
	isEmpty := errors.Is(err, registry.ErrServiceNotFound)
	if err != nil && !isEmpty {
		return err
	}
	isBehind := func() bool { return c.cache.lacksChange(service, probe.Index, isEmpty) }
	isStalled := probe.NodeFailed || (isBehind() && concurrent.Sleep(ctx, catchUpTime) && isBehind())
	if isStalled {
		c.config.Logger.Debug("reopening stalled watch", "service", service, "node_failed", probe.NodeFailed)
		c.cache.mu.Lock()
		defer c.cache.mu.Unlock()
		c.cache.requestReopen()
	}
	return nil
}

// lacksChange reports whether a probe has seen a change of a service that the cache lacks. If the
// probe found no instances, index is that of the node's whole state, which any other service can
// advance. The cache is then behind only if it still has instances.
func (c *cache) lacksChange(service string, index uint64, isEmpty bool) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.services[service]
	if s == nil || s.state != streamed || c.hasReached(s, index) {
		return false
	}
	return !isEmpty || len(s.data.inRegistry().instances) > 0
}
