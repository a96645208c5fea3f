package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

// CacheError returns why the cached instances of a service may be outdated, and how old they are. It returns nil while
// the client follows the registry. Packages lb, mesh and grpcresolver add it to the errors of their calls.
//
// The error matches [ErrForbidden] or [ErrTooLarge] if only this service is affected. Otherwise it matches [ErrLost],
// and also [ErrUnauthorized] if the token is the reason.
func (c *Client) CacheError(service string) error {
	c.cache.mu.Lock()
	defer c.cache.mu.Unlock()
	s := c.cache.services[registry.FoldName(service)]
	if s == nil || s.data == nil || (s.excluded == nil && c.cache.outdated == nil) {
		return nil
	}
	reason := s.excluded
	if reason == nil {
		reason = c.cache.outdated
	}
	return &outdatedError{service, time.Since(s.version.verifiedAt), reason}
}

type outdatedError struct {
	service string
	age     time.Duration
	reason  error
}

func (e *outdatedError) Error() string {
	return fmt.Sprintf("the cached instances of %q are %s old and may be outdated: %v",
		e.service, e.age.Round(time.Second), e.reason)
}

// Is matches only errors of this package. A timeout or a refused connection at a node must not look like one at an
// instance.
func (e *outdatedError) Is(target error) bool {
	switch target {
	case ErrUnauthorized, ErrForbidden, ErrTooLarge:
		return errors.Is(e.reason, target)
	default:
		return target == ErrLost && !excludesService(e.reason)
	}
}

// setOutdated records why the whole cache may be outdated, or nil if it is current again. It logs only the change.
func (c *cache) setOutdated(reason error) {
	c.mu.Lock()
	before := c.outdated
	// A node that is down must not hide that the others refuse the token.
	if reason == nil || !errors.Is(before, ErrUnauthorized) {
		c.outdated = reason
	}
	c.mu.Unlock()
	switch {
	case reason != nil && before == nil:
		c.logger.Warn("the cache may be outdated", "error", reason)
	case reason == nil && before != nil:
		c.logger.Info("the cache is current again")
	}
}

// tooLargeRetryDelay is the delay before a service that was too large is fetched again.
const tooLargeRetryDelay = 30 * time.Second

// excludesService reports whether an error concerns one service, and would end the stream for all.
func excludesService(err error) bool {
	return errors.Is(err, ErrForbidden) || errors.Is(err, ErrTooLarge)
}

// exclude removes a service from the stream, so that the stream can carry the others.
// The service joins again after it was fetched.
func (c *cache) exclude(ctx context.Context, s *cachedService, reason error) {
	c.mu.Lock()
	before := s.excluded
	s.excluded = reason
	s.streamed = false
	s.overdue = false
	s.retryAt = time.Now()
	if errors.Is(reason, ErrTooLarge) {
		s.retryAt = s.retryAt.Add(jitter(tooLargeRetryDelay))
	}
	for w := range s.watchers {
		concurrent.Notify(w.wake)
	}
	if s.subscribed {
		s.subscribed = false
		c.resubscribe(ctx)
	}
	concurrent.Notify(c.subscriptionsChanged)
	c.mu.Unlock()
	if before == nil {
		c.logger.Warn("a service can't be watched; its cached instances may be outdated",
			"service", s.name, "error", reason)
	}
}

const (
	// registrationTime is how long applications may need to register again after this client has switched to a new
	// cluster. They notice that cluster with a heartbeat, and switch to it with a later one. So it is enough for a TTL
	// of 45 s.
	registrationTime = 30 * time.Second

	// registrationPoll is the average time between two requests that find out whether they have.
	registrationPoll = time.Second
)

var errNotRegisteredAgain = errors.New(
	"the cluster was replaced by another one, and instances have not registered there yet")

// awaitRegistrations keeps the cache in use after the cluster was replaced, as if no node responded. An empty registry
// would fail calls to instances that work. It returns when each service of the subscription has as many healthy
// instances as in the cache, after registrationTime, or when the subscription ends.
func (c *Client) awaitRegistrations(sub *subscription) {
	ctx, cancel := context.WithDeadline(sub.ctx, c.calls.ReplacedAt().Add(registrationTime))
	defer cancel()
	for ctx.Err() == nil {
		c.cache.setOutdated(errNotRegisteredAgain)
		c.cache.setUnavailable(errNotRegisteredAgain)
		response, err := apiclient.Do(ctx, c.calls, apiclient.ListServices(apiclient.Query{}))
		if err == nil && !c.cache.hasMoreHealthy(sub, response.Body.Services) {
			return
		}
		concurrent.Sleep(ctx, jitter(registrationPoll))
	}
}

// hasMoreHealthy reports whether a service of a subscription has more healthy instances in the cache than in a list.
func (c *cache) hasMoreHealthy(sub *subscription, list []api.ServiceSummary) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	healthy := map[string]int{}
	for _, s := range list {
		healthy[s.Name] = s.Healthy
	}
	return slices.ContainsFunc(sub.names, func(name string) bool {
		data := sub.services[name].data
		return data != nil && len(data.healthy) > healthy[name]
	})
}
