package mesh

import (
	"cmp"
	"time"

	"github.com/musterhq/muster/internal/client/mesh/pool"
	"github.com/musterhq/muster/internal/client/retry"
	"github.com/musterhq/muster/registry"
)

// This file applies the timeouts, retries and routes of a [registry.Policy].
// Package lb applies its split.

// ErrPolicyTimeout indicates that a call received no response within the timeout set by the
// service's policy. It matches [context.DeadlineExceeded].
var ErrPolicyTimeout = retry.ErrPolicyTimeout

// configure sets the limits of a call when it has its first instance. The policy can be nil. A
// setting of the call wins over an option of the transport, that over the policy, and that over the
// default.
func (c *call) configure(policy *registry.Policy) {
	limits := retry.LimitsOf(policy, cmp.Or(c.req.URL.Path, "/"))
	if limits.Timeout > 0 {
		limits.Timeout += time.Since(c.start) // The first call of a service has waited for the registry.
	}
	o := &c.transport.options
	limits.TryTimeout = *cmp.Or(o.tryTimeout, &limits.TryTimeout)
	isDeclaredIdempotent := c.options.idempotent || limits.Idempotent
	limits.Idempotent = isDeclaredIdempotent || pool.IsIdempotent(c.req)
	if c.options.noRetry {
		limits.Retries = 0
	} else {
		limits.Retries = *cmp.Or(o.retries, &limits.Retries)
		c.hedging = o.hedging
	}
	c.limits = limits
}

// timedOut reports whether the timeout of the policy has passed.
// It is no deadline of the context, which would also end the response body.
func (c *call) timedOut() bool {
	return c.limits.Timeout > 0 && time.Since(c.start) >= c.limits.Timeout
}

// policyDeadline returns when the timeout of the policy passes, or zero.
func (c *call) policyDeadline() time.Time {
	if c.limits.Timeout == 0 {
		return time.Time{}
	}
	return c.start.Add(c.limits.Timeout)
}

// slowAfter treats the timeout of the policy like a deadline; see [slowAfter].
func (c *call) slowAfter(start time.Time, limit time.Duration) time.Duration {
	if c.limits.Timeout > 0 {
		limit = min(limit, halfTime(start, c.policyDeadline()))
	}
	return slowAfter(c.ctx, start, limit)
}
