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

// Is matches only errors of this package. A timeout or a refused connection at a node must not look
// like one at an instance.
func (e *outdatedError) Is(target error) bool {
	switch target {
	case ErrUnauthorized, ErrForbidden, ErrTooLarge:
		return errors.Is(e.reason, target)
	default:
		return target == ErrLost && !excludesService(e.reason)
	}
}

// setOutdated records why the whole cache may be outdated, or nil if it is current again.
// It logs only the change.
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
