package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/registry"
)

// Discover returns the healthy instances of a service that are not in maintenance, ordered by id.
// It ignores the split of a policy; package lb follows it.
//
// The first call starts to watch the service, and waits for its instances. Later calls are served
// from the cache; see [Config.Linger]. The result includes the client's own writes. If no node
// responds, Discover returns what the cache holds; [Client.Age] tells how old that is. But if
// the cache lacks such a write, Discover waits until all nodes have failed.
//
// If the service has no instances, the error is [registry.ErrServiceNotFound]; if none is healthy,
// [registry.ErrNoHealthyInstances]. If the deadline or [Config.Timeout] passes first, the error
// matches [context.DeadlineExceeded], and names the last failure of a node. The caller may change
// the slice, but not the maps and slices of the instances, which are shared.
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
	if errors.Is(err, ErrTooMany) || errors.Is(err, ErrLost) {
		var instances []registry.Instance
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
	return nil, fmt.Errorf("no node has sent the instances of %q: %w", service, err)
}

// askNode reads instances from a node. Later reads from the cache are not older.
func (c *Client) askNode(ctx context.Context, service string, q apiclient.Query) ([]registry.Instance, error) {
	response, err := apiclient.Retry(ctx, c.calls, apiclient.Discover(service, q))
	if errors.Is(err, registry.ErrServiceNotFound) {
		c.cache.requireEmpty(service, response.Cluster, response.Index)
	}
	if err != nil {
		return nil, err
	}
	c.cache.require(service, response.Cluster, response.Body.Index)
	return valuesOf(response.Body.Instances), nil
}

// Age returns the time since the cached data of a service was last verified. While nodes respond,
// it is a few seconds. It returns false if the service is not in the cache.
func (c *Client) Age(service string) (time.Duration, bool) {
	c.cache.mu.Lock()
	defer c.cache.mu.Unlock()
	if s := c.cache.services[registry.FoldName(service)]; s != nil && s.data != nil {
		return max(time.Since(s.verifiedAt), 0), true
	}
	return 0, false
}

// ReadOption selects instances or the consistency of [Client.DiscoverWith].
type ReadOption func(*readOptions)

type readOptions apiclient.Query

// Linearizable requires a result that includes all writes which were acknowledged before the call,
// by any client. The node has to ask the leader, which needs a majority.
func Linearizable() ReadOption { return func(q *readOptions) { q.Linearizable = true } }

// MaxStale requires a node whose state was confirmed by the leader within this time.
func MaxStale(age time.Duration) ReadOption { return func(q *readOptions) { q.MaxStale = age } }

// Tag selects instances with a tag. If used several times, all tags must match.
func Tag(tag string) ReadOption { return func(q *readOptions) { q.Tags = append(q.Tags, tag) } }

// Filter selects instances that match an expression over their fields.
// [registry.Filter] describes the syntax.
func Filter(expression string) ReadOption { return func(q *readOptions) { q.Filter = expression } }

// Any selects instances of every status, including those in maintenance.
// The result may be empty without an error.
func Any() ReadOption { return func(q *readOptions) { q.Status = registry.StatusAny } }

// DiscoverWith returns the instances that the options select, by default those of
// [Client.Discover]. It always asks a node. The result is never older than what the client has
// already seen.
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
	return instances, nil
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
