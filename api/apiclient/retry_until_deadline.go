package apiclient

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/backoff"
)

// defaultTimeout is the default of [Options.Timeout].
const defaultTimeout = 10 * time.Second

// Delays between the tries of [Repeat], on average.
const (
	minRetryDelay = 50 * time.Millisecond
	maxRetryDelay = time.Second
)

// WithDefaultTimeout applies [Options.Timeout] to a context that has no deadline.
func (c *Client) WithDefaultTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, c.timeout)
}

// Retry calls [Do] until it succeeds, another try is useless or unsafe, or the context reaches its
// deadline. If the context has no deadline, the timeout of the client applies.
//
// If no node has reached the index that the session has seen, Retry switches to a linearizable
// read. If that read is also behind, the cluster was restored from older data, and the session
// resets to the lower index.
func Retry[T any](ctx context.Context, c *Client, call Call[T]) (Response[T], error) {
	response, err := retryUntyped(ctx, c, untyped(call))
	return typed[T](response), err
}

func retryUntyped(ctx context.Context, c *Client, call request) (untypedResponse, error) {
	ctx, cancel := c.WithDefaultTimeout(ctx)
	defer cancel()
	deadline, _ := ctx.Deadline()
	// A caller with a long timeout can wait for slow nodes.
	call.timeout = max(call.timeout, min(time.Until(deadline), c.timeout)/2)

	var response untypedResponse
	err := Repeat(ctx, func() (retry bool, err error) {
		response, err = doUntyped(ctx, c, call)
		if call.sessionRead && errors.Is(err, fault.ErrIndexNotReached) {
			call.query = maps.Clone(call.query)
			call.query.Set(api.ParamConsistency, api.Linearizable)
			call = call.throughLeader()
		}
		return canTryNext(call, err), err
	})
	return response, err
}

// Repeat calls try with growing delays until it succeeds or wants no retry, the credentials are
// refused, or ctx ends. In the last case, the error matches both the cause of that and the error of
// the last try. The outcome of the error is unknown if that of any try was.
func Repeat(ctx context.Context, try func() (retry bool, err error)) error {
	delays := backoff.New(minRetryDelay, maxRetryDelay)
	var last error
	for unknown := false; ; {
		retry, err := try()
		if err == nil || isFinal(err) {
			return err
		}
		// An interrupted try does not tell what is wrong with the cluster.
		if last == nil || !retry || ctx.Err() == nil {
			last = err
		}
		if unknown = unknown || fault.IsUnknown(err); unknown && !fault.IsUnknown(last) {
			last = fault.Unknown(last)
		}
		if !retry || errors.Is(err, api.ErrUnauthorized) {
			return last
		}
		if !delays.Wait(ctx) {
			return fmt.Errorf("%w; last error: %w", context.Cause(ctx), last)
		}
	}
}
