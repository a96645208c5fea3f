// Package retry holds the rules for timeouts and retries that the HTTP and gRPC clients share.
package retry

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/client/outcome"
	"github.com/musterhq/muster/registry"
)

// The errors of the two timeouts in [Limits].
var (
	ErrPolicyTimeout = fmt.Errorf("no response within the timeout set by the service's policy: %w",
		context.DeadlineExceeded)
	ErrTryTimeout = fmt.Errorf("per-try timeout expired: %w", context.DeadlineExceeded)
)

// defaultRetries applies if neither the caller nor the policy sets a number.
const defaultRetries = 1

// Limits are the timeouts and retries of a call. The zero value has no timeouts and allows no
// retry.
type Limits struct {
	Timeout    time.Duration // for all tries together; 0 for none
	TryTimeout time.Duration // 0 for none
	Retries    int
	Idempotent bool // whether the request may be sent more than once
}

// LimitsOf returns the limits that a policy sets for a path or a gRPC method. The policy can be
// nil.
func LimitsOf(policy *registry.Policy, path string) Limits {
	if policy == nil {
		return Limits{Retries: defaultRetries}
	}
	route := policy.RouteFor(path)
	return Limits{
		Timeout:    time.Duration(*route.Timeout),
		TryTimeout: time.Duration(route.TryTimeout),
		Retries:    *cmp.Or(route.Retries, new(defaultRetries)),
		// The instance may resolve a path with .. to another route.
		Idempotent: route.Idempotent && !strings.Contains(path, "/../"),
	}
}

// AllowRetry reports whether a request that may have reached an instance can be sent again, after
// the given number of retries. lastResort is from [lb.Call.LastResort]. The retry must also fit
// into the [Budget].
func (l Limits) AllowRetry(retries int, lastResort bool) bool {
	hasRetriesLeft := retries < l.Retries
	return l.Idempotent && hasRetriesLeft && !lastResort
}

// IsFinal reports whether another instance would not improve on the outcome of a try.
func IsFinal(o outcome.Outcome, responded bool) bool {
	if responded {
		return !o.IsUnavailable()
	}
	return o.Cause == outcome.InvalidRequest
}
