package client

import (
	"context"
	"errors"
	"time"

	"github.com/musterhq/muster/api/apiclient"
)

const (
	// exclusionCheckInterval is how often a watch asks whether its excluded service can be read again.
	exclusionCheckInterval = time.Second

	// tooLargeRetryDelay is the delay before the client asks again for a service that was too large.
	tooLargeRetryDelay = 30 * time.Second
)

// exclusion says why a service was taken off the stream: it would end the stream for all others.
type exclusion struct {
	reason  error     // [ErrForbidden] or [ErrTooLarge]; [ErrUnauthorized] for a client without a token
	retryAt time.Time // no node is asked before
}

// failedService returns the service because of which a stream has failed, or "".
func failedService(request apiclient.WatchRequest, err error) string {
	if tooLarge, ok := errors.AsType[*apiclient.TooLargeError](err); ok {
		return tooLarge.Service
	}
	names := request.Names()
	lacksPermission := errors.Is(err, ErrForbidden) || errors.Is(err, ErrUnauthorized)
	if n, ok := failedItem(err, len(names)); ok && lacksPermission {
		return names[n]
	}
	return ""
}

// exclude takes a service off the stream, and reports whether it has done so.
func (c *cache) exclude(service string, reason error) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.services[service]
	if s == nil {
		return false
	}
	if errors.Is(reason, ErrUnauthorized) && s.data != nil {
		return false // The client has lost its access. That is like an outage, so the data stays in use.
	}
	s.state = excluded
	s.exclusion = exclusion{reason: reason}
	if errors.Is(reason, ErrTooLarge) {
		s.exclusion.retryAt = time.Now().Add(jitter(tooLargeRetryDelay))
	}
	s.wakeWatchers()
	c.requestReopen()
	return true
}

// readmit lets an excluded service join the stream again if a direct read shows that the client may
// read it. To find that out with the stream would interrupt the other services each time.
func (c *Client) readmit(ctx context.Context, s *cachedService) {
	c.cache.mu.Lock()
	isDue := s.state == excluded && !time.Now().Before(s.exclusion.retryAt)
	c.cache.mu.Unlock()
	if !isDue {
		return
	}
	_, err := apiclient.Do(ctx, c.calls, apiclient.Discover(s.name, apiclient.Query{}))

	c.cache.mu.Lock()
	defer c.cache.mu.Unlock()
	switch {
	case s.state != excluded: // Another reader was faster.
	case err == nil || isNotFound(err):
		c.cache.join(s)
	case errors.Is(err, ErrTooLarge):
		s.exclusion.retryAt = time.Now().Add(jitter(tooLargeRetryDelay))
	}
}
