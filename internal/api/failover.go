package api

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/internal/pause"
	"github.com/musterhq/muster/registry"
)

// slowAfter is how long a node may take before the end of the caller's context counts as a failure of the node.
const slowAfter = 500 * time.Millisecond

// Do sends a call to one node after the other until one answers. Reads and writes with an idempotency key continue
// after any failure of a node. Other calls continue only if the failed node has certainly not applied them.
//
// The error is a [*Problem] if a node returned one, or an [*UnreachableError] if no node was reached. It is marked
// with [fault.Unknown] if a write may have been applied. Index, Cluster and Age of the response are also set after a
// [*Problem].
func Do[T any](ctx context.Context, c *Client, call Call[T]) (Response[T], error) {
	var response Response[T]
	err := c.tryNodes(ctx, call.request, func(node *url.URL) (err error) {
		response, err = send[T](ctx, c, node, call.request)
		return err
	})
	return response, err
}

// tryNodes calls try for one node after the other until one succeeds or the next node may not be tried.
func (c *Client) tryNodes(ctx context.Context, call request, try func(node *url.URL) error) error {
	c.refresher.used.Store(true)
	var attempts []Attempt
	for nodes := c.endpoints.order(!call.isRead(), call.timeout); len(nodes) > 0; {
		node, start := nodes[0], time.Now()
		nodes = nodes[1:]
		err := try(node.url)
		if err == nil {
			return nil
		}
		slow := errors.Is(ctx.Err(), context.DeadlineExceeded) && time.Since(start) >= slowAfter
		if slow || ctx.Err() == nil && isNodeFailure(call, err) {
			if switched := c.nodeFailed(node, err); switched != nil {
				nodes = slices.Insert(nodes, 0, switched)
			}
		}
		attempts = append(attempts, Attempt{Node: node.url.String(), Err: err})
		if ctx.Err() != nil || !canTryNext(call, err) {
			break
		}
	}
	err := mostSpecific(attempts)
	unknown := func(a Attempt) bool { return fault.IsUnknown(a.Err) }
	if !fault.IsUnknown(err) && slices.ContainsFunc(attempts, unknown) && !isFinal(attempts[len(attempts)-1].Err) {
		err = fault.Unknown(err) // An earlier attempt may have been applied.
	}
	return err
}

// nodeFailed records that a node failed or belongs to another cluster. If the client switches to another cluster, nodeFailed
// returns a node of it.
func (c *Client) nodeFailed(node *endpoint, err error) (switched *endpoint) {
	c.refresher.nodeFailed()
	return c.session.chooseCluster(c.endpoints.failed(node, err))
}

// isNodeFailure reports whether an error was caused by the node, and not by the call.
func isNodeFailure(call request, err error) bool {
	problem, ok := errors.AsType[*Problem](err)
	return !ok || problem.Code == "" || problem.Code.Retryable() && canTryNext(call, err)
}

// canTryNext reports whether it is safe and useful to send a failed call to another node.
func canTryNext(call request, err error) bool {
	if _, ok := errors.AsType[*notSentError](err); ok || errors.Is(err, ErrClusterMismatch) {
		return true // Nothing was applied.
	}
	problem, ok := errors.AsType[*Problem](err)
	switch {
	case !ok || problem.Code == "":
		return call.isRepeatable()
	case !problem.Code.Retryable():
		return false
	default:
		return call.isRepeatable() || problem.Outcome == NotApplied
	}
}

// isFinal reports whether the replicated state has refused a write. With the same idempotency key, this is the result
// of all attempts.
func isFinal(err error) bool {
	for _, refusal := range []error{
		registry.ErrInvalid, registry.ErrServiceNotFound, registry.ErrInstanceNotFound, registry.ErrCheckNotFound,
		registry.ErrPreconditionFailed, registry.ErrSuperseded, fault.ErrConflict,
	} {
		if errors.Is(err, refusal) {
			return true
		}
	}
	return false
}

// Attempt is a failed attempt to reach a node.
type Attempt struct {
	Node string // base URL
	Err  error
}

// UnreachableError is returned if a request could not be sent to any node. Nothing was applied.
type UnreachableError struct {
	Attempts []Attempt // in order
}

func (e *UnreachableError) Error() string {
	reasons := make([]string, len(e.Attempts))
	for i, attempt := range e.Attempts {
		reasons[i] = attempt.Node + ": " + attempt.Err.Error()
	}
	return "no node reachable (" + strings.Join(reasons, "; ") + ")"
}

// Unwrap returns the errors of all attempts.
func (e *UnreachableError) Unwrap() []error {
	errs := make([]error, len(e.Attempts))
	for i, attempt := range e.Attempts {
		errs[i] = attempt.Err
	}
	return errs
}

// notSentError wraps an error that occurred before the client had a connection.
type notSentError struct{ err error }

func (e *notSentError) Error() string { return e.err.Error() }

func (e *notSentError) Unwrap() error { return e.err }

// mostSpecific returns the most useful error of several attempts: the last problem that a node returned, or else the
// last error after the request was sent.
func mostSpecific(attempts []Attempt) error {
	for _, attempt := range slices.Backward(attempts) {
		if _, ok := errors.AsType[*Problem](attempt.Err); ok {
			return attempt.Err
		}
	}
	for _, attempt := range slices.Backward(attempts) {
		if _, ok := errors.AsType[*notSentError](attempt.Err); !ok {
			return attempt.Err
		}
	}
	return &UnreachableError{Attempts: attempts}
}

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
