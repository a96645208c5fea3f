package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/registry"
)

// Discover returns the healthy instances of a service, sorted by ID. Instances in maintenance are
// excluded. Discover ignores the traffic split in the service's policy; use package lb to honor it.
//
// The first call for a service starts a watch and waits for the instances to arrive. Later calls
// are served from the cache; see [Config.Linger].
//
// The result reflects this client's own writes, unless all nodes are unreachable. If no node
// responds, Discover falls back to the cached instances, which may be stale; [Client.Age] reports
// their age.
//
// Discover returns [registry.ErrServiceNotFound] if the service has no instances, and
// [registry.ErrNoHealthyInstances] if none of them is healthy. If the context deadline or
// [Config.Timeout] expires while Discover is waiting for the instances, the error matches
// [context.DeadlineExceeded]. If all nodes were unreachable, the error also describes the last
// failure.
//
// The caller may modify the returned slice, but not the maps and slices within the instances, which
// are shared.
func (c *Client) Discover(ctx context.Context, service string) ([]registry.Instance, error) {
	service = registry.FoldName(service)
	if err := c.checkRead(service); err != nil {
		return nil, err
	}
	if data := c.cache.get(service); data != nil {
		instances, err := data.discover()
		if err != nil {
			c.Revalidate(service)
		}
		return instances, err
	}
	return c.discoverSlowly(ctx, service)
}

// discoverSlowly waits until the stream has delivered a service. If the stream is full or has no
// node, it asks for the service directly.
func (c *Client) discoverSlowly(ctx context.Context, service string) (_ []registry.Instance, err error) {
	ctx, end := c.tracer.start(ctx, "muster.Discover", service, "")
	defer end(&err)
	ctx, cancel := c.calls.WithDefaultTimeout(ctx)
	defer cancel()

	data, err := c.awaitData(ctx, service)
	if errors.Is(err, ErrTooManyServices) || errors.Is(err, ErrUnreachable) {
		var instances []*registry.Instance
		instances, err = c.askNode(ctx, service, apiclient.Query{Status: registry.StatusAny})
		data = newServiceData(service, 0, instances, receivedPolicy{})
	}
	if err != nil {
		return nil, err
	}
	return data.discover()
}

// awaitData returns the first data or error that a watch of a service would yield.
// If ctx ends before, it returns the fallback.
func (c *Client) awaitData(ctx context.Context, service string) (*serviceData, error) {
	w, err := c.cache.addWatcher(service)
	if err != nil {
		return nil, err
	}
	defer c.cache.removeWatcher(w)
	c.readmit(ctx, w.service)

	if data, err := c.awaitNext(ctx, w); data != nil || err != nil {
		return data, err
	}
	if data := c.cache.fallback(w); data != nil {
		return data, nil
	}
	err = context.Cause(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("%w: %w", fault.ErrTimeout, err)
	}
	return nil, fmt.Errorf("failed to load instances of %q: %w", service, err)
}

// askNode reads instances from a node. Later reads from the cache are not older.
func (c *Client) askNode(ctx context.Context, service string, q apiclient.Query) ([]*registry.Instance, error) {
	response, err := apiclient.Retry(ctx, c.calls, apiclient.Discover(service, q))
	if errors.Is(err, registry.ErrServiceNotFound) {
		c.cache.requireEmpty(service, response.Cluster, response.Index)
	}
	if err != nil {
		return nil, err
	}
	c.cache.require(service, response.Cluster, response.Body.Index)
	return response.Body.Instances, nil
}

// Age returns the time since the cached data for a service was last confirmed to be current. The
// age is normally a few seconds while the nodes are responding. The boolean result is false if the
// service is not cached.
func (c *Client) Age(service string) (time.Duration, bool) {
	c.cache.mu.Lock()
	defer c.cache.mu.Unlock()
	if s := c.cache.services[registry.FoldName(service)]; s != nil && s.data != nil {
		return max(time.Since(s.verifiedAt), 0), true
	}
	return 0, false
}

// ReadOption configures a call to [Client.DiscoverWith]. Options can filter the instances or set
// the consistency level.
type ReadOption func(*readOptions)

type readOptions apiclient.Query

// Linearizable requests a strongly consistent read: the result reflects every write that any client
// completed before the call. The node must contact the leader, so the read requires a quorum.
func Linearizable() ReadOption { return func(q *readOptions) { q.Linearizable = true } }

// MaxStale sets the maximum age of the result. A node rejects the read unless it knows that its
// data lags the leader by at most age. Zero means no limit.
func MaxStale(age time.Duration) ReadOption { return func(q *readOptions) { q.MaxStale = age } }

// Tag selects instances that have the given tag. If it is used more than once, an instance must
// have all of the tags.
func Tag(tag string) ReadOption { return func(q *readOptions) { q.Tags = append(q.Tags, tag) } }

// Filter selects instances that match a filter expression. See [registry.Filter] for the syntax.
func Filter(expression string) ReadOption { return func(q *readOptions) { q.Filter = expression } }

// AnyStatus selects instances regardless of their status, including those in maintenance. With
// this option, an empty result is not an error.
func AnyStatus() ReadOption { return func(q *readOptions) { q.Status = registry.StatusAny } }

// DiscoverWith returns the instances selected by the options. Without options, it selects the same
// instances as [Client.Discover]. It bypasses the cache and always queries a node. The result is
// never older than data that the client has already seen.
func (c *Client) DiscoverWith(ctx context.Context, service string, options ...ReadOption) ([]registry.Instance, error) {
	service = registry.FoldName(service)
	if err := c.checkRead(service); err != nil {
		return nil, err
	}
	var q readOptions
	for _, option := range options {
		option(&q)
	}
	ctx, end := c.tracer.start(ctx, "muster.Discover", service, "")
	instances, err := c.askNode(ctx, service, apiclient.Query(q))
	end(&err)
	if err != nil {
		return nil, err
	}
	if len(instances) == 0 && q.Status == "" {
		return nil, fmt.Errorf("%w: service %q", registry.ErrNoHealthyInstances, service)
	}
	return valuesOf(instances), nil
}

func valuesOf(instances []*registry.Instance) []registry.Instance {
	values := make([]registry.Instance, len(instances))
	for n, i := range instances {
		values[n] = *i
	}
	return values
}

// checkRead returns an error if the name of a service is invalid or the client is closed.
func (c *Client) checkRead(service string) error {
	if !registry.ValidName(service) {
		return fmt.Errorf("%w: %q is not a valid service name", registry.ErrInvalid, service)
	}
	return context.Cause(c.ctx)
}
