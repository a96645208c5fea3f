package client

import (
	"context"
	"errors"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
)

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
