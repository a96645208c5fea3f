package client

import (
	"errors"
	"fmt"
	"time"

	"github.com/musterhq/muster/registry"
)

// CacheError returns why the cached instances of a service may be outdated, and how old they are.
// It returns nil while the client follows the registry. Packages lb, mesh and grpcresolver add it
// to the errors of their calls.
//
// The error matches [ErrForbidden] or [ErrTooLarge] if only this service is affected. Otherwise it
// matches [ErrLost], and also [ErrUnauthorized] if the token is the reason.
func (c *Client) CacheError(service string) error {
	c.cache.mu.Lock()
	defer c.cache.mu.Unlock()
	s := c.cache.services[registry.FoldName(service)]
	switch {
	case s == nil || s.data == nil:
		return nil
	case s.state == excluded:
		return &outdatedError{service, time.Since(s.verifiedAt), s.exclusion.reason}
	case c.cache.outdated != nil:
		return &outdatedError{service, time.Since(s.verifiedAt), c.cache.outdated}
	case s.state == joining || s.state == overdue:
		return &outdatedError{service, time.Since(s.verifiedAt), errors.New("no node has sent newer ones yet")}
	default:
		return nil
	}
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

// Is matches only errors of this package. A timeout or a refused connection at a node must not look
// like one at an instance.
func (e *outdatedError) Is(target error) bool {
	switch target {
	case ErrUnauthorized, ErrForbidden, ErrTooLarge:
		return errors.Is(e.reason, target)
	default:
		affectsOneService := errors.Is(e.reason, ErrForbidden) || errors.Is(e.reason, ErrTooLarge)
		return target == ErrLost && !affectsOneService
	}
}

// setUnavailable records that no node serves the stream. Readers then get what the cache holds.
func (c *cache) setUnavailable(reason error) {
	c.update(func() {
		c.markOutdated(reason)
		c.unavailable = reason
		for _, s := range c.services {
			if s.state == joining {
				s.state = overdue
			}
			s.required = 0
			s.wakeWatchers()
		}
	})
}

// markClosed records that the stream has ended for good. Timers that still run then log nothing.
func (c *cache) markClosed() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.outdated = ErrClosed
}

// markOutdated records why the whole cache may be outdated. Call it within [cache.update].
func (c *cache) markOutdated(reason error) {
	// A node that is down must not hide that the others refuse the token.
	if !errors.Is(c.outdated, ErrUnauthorized) {
		c.outdated = reason
	}
}

// update calls change under the lock, and then logs if the cache has become outdated or
// current. A logger that blocks must not block readers.
func (c *cache) update(change func()) {
	c.mu.Lock()
	before := c.outdated
	change()
	reason := c.outdated
	c.mu.Unlock()
	switch {
	case reason != nil && before == nil:
		c.logger.Warn("the cache may be outdated", "error", reason)
	case reason == nil && before != nil:
		c.logger.Info("the cache is current again")
	}
}
