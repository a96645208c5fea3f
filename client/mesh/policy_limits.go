package mesh

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/client/mesh/pool"
	"github.com/musterhq/muster/registry"
)

// This file applies the timeouts, retries and routes of a [registry.Policy].
// Package lb applies its split.

// ErrPolicyTimeout indicates that a call received no response within the timeout set by the
// service's policy. It matches [context.DeadlineExceeded].
var ErrPolicyTimeout = fmt.Errorf("no response within the timeout set by the service's policy: %w",
	context.DeadlineExceeded)

// defaultRetries is the default of [WithRetries].
const defaultRetries = 1

// configure sets the limits of a call when it has its first instance. The policy can be nil. A
// setting of the call wins over an option of the transport, that over the policy, and that over the
// default.
func (c *call) configure(policy *registry.Policy) {
	var route registry.Route
	if policy != nil {
		route = policy.RouteFor(cmp.Or(c.req.URL.Path, "/"))
		// The instance may resolve it to another route.
		route.Idempotent = route.Idempotent && !strings.Contains(c.req.URL.Path, "/../")
	}
	if route.Timeout != nil && *route.Timeout > 0 {
		// The first call of a service has waited for the registry.
		c.timeout = time.Since(c.start) + time.Duration(*route.Timeout)
	}
	o := &c.transport.options
	c.tryTimeout = *cmp.Or(o.tryTimeout, new(time.Duration(route.TryTimeout)))
	isDeclaredIdempotent := c.options.idempotent || route.Idempotent
	c.idempotent = isDeclaredIdempotent || pool.IsIdempotent(c.req)
	if c.options.noRetry {
		return
	}
	c.maxRetries = *cmp.Or(o.retries, route.Retries, new(defaultRetries))
	c.hedging = o.hedging
}

// timedOut reports whether the timeout of the policy has passed.
// It is no deadline of the context, which would also end the response body.
func (c *call) timedOut() bool { return c.timeout > 0 && time.Since(c.start) >= c.timeout }

// policyDeadline returns when the timeout of the policy passes, or zero.
func (c *call) policyDeadline() time.Time {
	if c.timeout == 0 {
		return time.Time{}
	}
	return c.start.Add(c.timeout)
}

// slowAfter treats the timeout of the policy like a deadline; see [slowAfter].
func (c *call) slowAfter(start time.Time, limit time.Duration) time.Duration {
	if c.timeout > 0 {
		limit = min(limit, halfTime(start, c.policyDeadline()))
	}
	return slowAfter(c.ctx, start, limit)
}
