package apiclient

import (
	"context"
	"errors"
	"maps"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/backoff"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/fault"
)

// Delays between the tries of [Retry].
const (
	defaultTimeout = 10 * time.Second
	minRetryDelay  = 50 * time.Millisecond
	maxRetryDelay  = time.Second
)

// Retry calls [Do] until it succeeds, another try is useless or unsafe, or the context reaches its deadline. If
// the context has no deadline, the timeout of the client applies.
//
// If no node has reached the index that the session has seen, Retry switches to a linearizable read. If that read is also behind, the
// cluster was restored from older data, and the session resets to the lower index.
func Retry[T any](ctx context.Context, c *Client, call Call[T]) (Response[T], error) {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.timeout)
		defer cancel()
	}
	deadline, _ := ctx.Deadline()
	call.timeout = max(call.timeout, min(time.Until(deadline), c.timeout)/2) // A caller with a long timeout can wait for slow nodes.

	unknown := false  // whether an earlier try may have been applied
	var problem error // the last Problem that a node returned
	delays := backoff.New(minRetryDelay, maxRetryDelay)
	for {
		response, err := Do(ctx, c, call)
		if err == nil {
			return response, nil
		}
		unknown = unknown || fault.IsUnknown(err)
		if is[*api.Problem](err) {
			problem = err
		} else if problem != nil && call.isSafeToRetry() && errors.Is(err, fault.ErrTimeout) {
			err = problem // Near the deadline, tries time out before a node can report the real error.
		}
		if unknown && !fault.IsUnknown(err) && !isFinal(err) {
			err = fault.Unknown(err)
		}
		if !is[*UnreachableError](err) && !canTryNext(call.request, err) || errors.Is(err, api.ErrUnauthorized) {
			return response, err
		}
		if call.sessionRead && errors.Is(err, fault.ErrIndexNotReached) {
			call = call.linearizable()
		}
		wait := delays.Next()
		if time.Until(deadline) <= wait || !concurrent.Sleep(ctx, wait) {
			return response, err
		}
	}
}

func (c Call[T]) linearizable() Call[T] {
	c.query = maps.Clone(c.query)
	c.query.Set(api.ParamConsistency, api.Linearizable)
	return Call[T]{c.throughLeader()}
}
