package api

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"time"

	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/internal/pause"
)

// Delays between the rounds of [Retry].
const (
	defaultTimeout    = 10 * time.Second
	minRetryDelay     = 50 * time.Millisecond
	maxRetryDelay     = time.Second
	minAttemptTimeout = 250 * time.Millisecond
)

// Retry repeats [Do] until it succeeds, another attempt is useless or unsafe, or the context reaches its deadline. If
// the context has no deadline, the timeout of the client applies.
//
// If no node has reached the index that the session has seen, Retry asks a majority. If the majority has not reached
// it either, the cluster was restored from older data, and the session continues from there.
func Retry[T any](ctx context.Context, c *Client, call Call[T]) (Response[T], error) {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.timeout)
		defer cancel()
	}
	unknown := false  // whether an earlier round may have been applied
	var problem error // the last one that a node returned
	for delay := minRetryDelay; ; delay = min(2*delay, maxRetryDelay) {
		response, err := Do(ctx, c, call.withShortTimeout(ctx))
		if err == nil {
			return response, nil
		}
		unknown = unknown || fault.IsUnknown(err)
		if _, ok := errors.AsType[*Problem](err); ok {
			problem = err
		} else if problem != nil && call.isRepeatable() && errors.Is(err, fault.ErrTimeout) {
			err = problem // The last rounds are too short for a node to tell what is wrong.
		}
		if unknown && !fault.IsUnknown(err) && !isFinal(err) {
			err = fault.Unknown(err)
		}
		if _, ok := errors.AsType[*UnreachableError](err); !ok && !canTryNext(call.request, err) {
			return response, err
		}
		if call.sessionRead && errors.Is(err, fault.ErrIndexNotReached) {
			call = call.linearizable()
		}
		wait := delay/2 + rand.N(delay)
		if deadline, _ := ctx.Deadline(); time.Until(deadline) <= wait || !pause.For(ctx, wait) {
			return response, err
		}
	}
}

// withShortTimeout leaves at least half of the time until the deadline of ctx for other nodes. It does not change a
// drain, which has to wait for other clients.
func (c Call[T]) withShortTimeout(ctx context.Context) Call[T] {
	deadline, _ := ctx.Deadline()
	if !c.query.Has(ParamDrain) {
		c.timeout = min(c.timeout, max(time.Until(deadline)/2, minAttemptTimeout))
	}
	return c
}

func (c Call[T]) linearizable() Call[T] {
	c.query = maps.Clone(c.query)
	c.query.Set(ParamConsistency, Linearizable)
	c.timeout = leaderTimeout
	return c
}
