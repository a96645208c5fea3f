package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

// refreshTimeout limits the wait for a service that is in the cache, but may be outdated.
// After that, the cached data is used.
const refreshTimeout = time.Second

// Discover returns the healthy instances of a service that are not in maintenance, ordered by id.
// It ignores the split of a policy; package lb follows it.
//
// The first call asks a node and starts to watch the service. Later calls are served from the
// cache; see [Config.Linger]. The result always includes the client's own writes. If no node
// responds, Discover returns what the cache holds; [Client.Age] tells how old that is.
//
// If the service has no instances, the error is [registry.ErrServiceNotFound]; if none is healthy,
// [registry.ErrNoHealthyInstances]. The caller may change the slice, but not the maps and slices of
// the instances, which are shared.
func (c *Client) Discover(ctx context.Context, service string) ([]registry.Instance, error) {
	service = registry.FoldName(service)
	if err := c.checkRead(service); err != nil {
		return nil, err
	}
	cluster, written := c.calls.LastWrite()
	s, cached := c.cache.use(service)
	old, current := c.cache.get(s, cluster, written)
	if current {
		return old.discover()
	}
	if old != nil {
		return c.discoverOutdated(ctx, s, old)
	}
	data, v, err := c.fetch(ctx, service)
	if err != nil {
		return nil, err
	}
	if cached {
		c.cache.store(s, data, v)
	}
	return data.discover()
}

// discoverOutdated asks a node for a service whose cached data may be outdated.
// It uses that data if no node responds in time.
func (c *Client) discoverOutdated(
	ctx context.Context, s *cachedService, old *serviceData,
) ([]registry.Instance, error) {
	cause := fmt.Errorf("no node has responded within %s", refreshTimeout)
	ctx, cancel := context.WithTimeoutCause(ctx, refreshTimeout, cause)
	defer cancel()
	switch r := c.refresh(ctx, s); {
	case !concurrent.Receive(ctx, r.done):
		if !errors.Is(ctx.Err(), context.Canceled) {
			c.cache.setOutdated(context.Cause(ctx))
		}
	case r.err == nil:
		return r.data.discover()
	case excludesService(r.err):
		return nil, r.err
	default:
		c.cache.setOutdated(r.err)
	}
	return old.discover()
}

// refresh is a fetch of a cached service in the background. Callers share it, and it continues when
// they stop waiting. Otherwise a slow cluster would get a request for each call of Discover, and
// could finish none.
type refresh struct {
	seen uint64        // the index that the client had seen at the start
	done chan struct{} // closed when data or err are set
	data *serviceData
	err  error
}

// refresh returns a refresh whose result includes the writes and the direct reads of the client.
// It uses ctx only for the trace.
func (c *Client) refresh(ctx context.Context, s *cachedService) *refresh {
	_, written := c.calls.LastWrite()
	_, seen := c.calls.LastSeen()
	c.cache.mu.Lock()
	defer c.cache.mu.Unlock()
	if s.refresh != nil && s.refresh.seen >= max(written, s.minIndex) {
		return s.refresh
	}
	r := &refresh{seen: seen, done: make(chan struct{}), err: context.Cause(c.ctx)}
	if r.err == nil && time.Now().Before(s.retryAt) {
		r.err = s.excluded
	}
	if r.err != nil {
		close(r.done)
		return r
	}
	s.refresh = r
	c.running.Go(func() {
		defer close(r.done)
		var v version
		if r.data, v, r.err = c.fetch(trace.ContextWithSpan(c.ctx, trace.SpanFromContext(ctx)), s.name); r.err == nil {
			c.cache.store(s, r.data, v)
		} else if excludesService(r.err) {
			c.cache.exclude(c.ctx, s, r.err)
		}
		c.cache.mu.Lock()
		defer c.cache.mu.Unlock()
		if s.refresh == r {
			s.refresh = nil
		}
	})
	return r
}

// fetch asks a node for all instances of a service.
// If the service does not exist, the result has no instances.
func (c *Client) fetch(ctx context.Context, service string) (*serviceData, version, error) {
	start := time.Now()
	response, err := c.askNode(ctx, service, apiclient.Query{Status: registry.StatusAny})
	v := version{cluster: response.Cluster, index: response.Index, verifiedAt: start.Add(-response.Age)}
	switch {
	case err == nil:
		data := newServiceData(service, response.Body.Index, valuesOf(response.Body.Instances))
		return c.cache.withPolicy(data, response.Body.Policy), v, nil
	case errors.Is(err, registry.ErrServiceNotFound) && response.Index > 0:
		return newServiceData(service, response.Index, nil), v, nil
	default:
		return nil, v, err
	}
}

func (c *Client) askNode(
	ctx context.Context, service string, q apiclient.Query,
) (_ apiclient.Response[apiclient.Discovered], err error) {
	ctx, end := c.tracer.start(ctx, "muster.Discover", service, "")
	defer end(&err)
	return apiclient.Retry(ctx, c.calls, apiclient.DiscoverEncoded(service, q))
}

// Age returns the time since the cached data of a service was last verified. While nodes respond,
// it is a few seconds. It returns false if the service is not in the cache.
func (c *Client) Age(service string) (time.Duration, bool) {
	c.cache.mu.Lock()
	defer c.cache.mu.Unlock()
	if s := c.cache.services[registry.FoldName(service)]; s != nil && s.data != nil {
		return max(time.Since(s.version.verifiedAt), 0), true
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
	response, err := c.askNode(ctx, service, apiclient.Query(q))
	if err == nil || errors.Is(err, registry.ErrServiceNotFound) {
		c.cache.directRead(service, response.Cluster, response.Index, response.Body.Index)
	}
	if err != nil {
		return nil, err
	}
	instances := valuesOf(response.Body.Instances)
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
