package grpcresolver

import (
	"context"
	"slices"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/client/mesh/pool"
	"github.com/musterhq/muster/internal/client/outcome"
	"github.com/musterhq/muster/internal/client/retry"
)

// limitedCall applies the timeouts and retries of the service's policy to a unary call. A gRPC
// service config can't express them: it has no timeout for a try, and another kind of retry budget.
//
// The interceptor runs the call, but the policy may be unknown until gRPC has resolved the target.
// So the limits are set at the first pick. The methods that pickers use accept a nil call, which
// has no limits. All are safe for concurrent use.
type limitedCall struct {
	conn  *grpc.ClientConn
	timer *callTimer // nil if the policy is known to have no timeouts

	mu        sync.Mutex
	picker    *reportingPicker // of the first pick; nil until then
	limits    retry.Limits
	tries     int     // that were sent
	hasSent   bool    // whether the current invocation has sent a try
	last      sentTry // valid if it has
	isRetry   bool    // whether the current invocation is not the first
	lastRound bool    // whether the call ends when it has tried all instances
}

// sentTry is a try that may have reached its instance.
type sentTry struct {
	outcome    outcome.Outcome
	responded  bool
	lastResort bool
	hasKey     bool // whether it has an idempotency key; known only if it has failed
}

// run invokes the call until it succeeds or no more retries are allowed.
func (c *limitedCall) run(ctx context.Context, invoke func(context.Context) error) error {
	_, err := c.invokeOnce(ctx, invoke)
	for err != nil && c.claimRetry(ctx) {
		sent, retryErr := c.invokeOnce(ctx, invoke)
		if !sent {
			c.picker.budget.Refund()
		}
		if foundNoInstance := !sent && status.Code(retryErr) == codes.Unavailable; foundNoInstance {
			break // The earlier error says more.
		}
		err = retryErr
	}
	return err
}

func (c *limitedCall) invokeOnce(ctx context.Context, invoke func(context.Context) error) (sent bool, err error) {
	err = c.timer.limit(ctx, invoke)
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.hasSent, err
}

// claimRetry decides whether another try follows, and takes it from the budget if so.
func (c *limitedCall) claimRetry(ctx context.Context) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	last := c.last
	switch {
	case !c.hasSent: // gRPC itself repeats what it has not sent.
		return false
	case retry.IsFinal(last.outcome, last.responded):
		return false
	case ctx.Err() != nil, last.outcome.Cause == outcome.Deadline, c.timer.isCallOver(): // The time is over.
		return false
	case !c.limits.AllowRetry(c.tries-1, last.lastResort):
		return false
	case !c.picker.budget.Spend():
		c.picker.metrics.BudgetExhausted(ctx, c.picker.service)
		return false
	}
	if last.outcome.Cause == outcome.RetryLater {
		c.lastRound = true // Only other instances may be called immediately.
	}
	c.hasSent = false
	c.isRetry = true
	return true
}

// configure sets the limits at the first pick.
func (c *limitedCall) configure(info balancer.PickInfo, o *callOptions, p *reportingPicker) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.picker != nil {
		return
	}
	c.picker = p
	if own := c.conn.GetMethodConfig(info.FullMethodName); own.Timeout != nil || own.RetryPolicy != nil {
		return
	}
	p.budget.AddCall()
	c.limits = retry.LimitsOf(p.policy, info.FullMethodName)
	c.limits.Idempotent = c.limits.Idempotent || o.idempotent
	if o.noRetry {
		c.limits.Retries = 0
	}
	c.timer.startCall(c.limits)
}

func hasIdempotencyKey(ctx context.Context) bool {
	return pool.HasIdempotencyKey(func(name string) []string { return metadata.ValueFromOutgoingContext(ctx, name) })
}

// claimRound reports whether a call that has run out of instances may try them again. As in package
// mesh, the retries of the policy have two rounds.
func (c *limitedCall) claimRound() bool {
	if !c.isRetrying() {
		return true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	allowed := !c.lastRound
	c.lastRound = true
	return allowed
}

func (c *limitedCall) isRetrying() bool {
	if c == nil {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.isRetry
}

// recordTry counts a try that was sent. That includes those of a retry interceptor further down the
// chain, so that the policy does not multiply them.
func (c *limitedCall) recordTry(t sentTry) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.tries++
	c.limits.Idempotent = c.limits.Idempotent || t.hasKey
	c.hasSent = true
	c.last = t
}

// cutOnFinish removes the [grpc.OnFinish] options, which gRPC would call once for each try. It
// returns their functions.
func cutOnFinish(opts []grpc.CallOption) (rest []grpc.CallOption, onFinish []func(error)) {
	for _, opt := range opts {
		if opt, ok := opt.(grpc.OnFinishCallOption); ok {
			onFinish = append(onFinish, opt.OnFinish)
		}
	}
	if onFinish == nil {
		return opts, nil
	}
	return slices.DeleteFunc(slices.Clone(opts), func(opt grpc.CallOption) bool {
		_, ok := opt.(grpc.OnFinishCallOption)
		return ok
	}), onFinish
}
