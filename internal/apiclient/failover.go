package apiclient

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/registry"
)

// slowAfter is the minimum time that a try must have run for an expired deadline to count as a node failure.
const slowAfter = 500 * time.Millisecond

// How long a node may be unresponsive before a hedged call also asks the next one. A short deadline shortens these times.
const (
	localHedgeDelay  = 250 * time.Millisecond // reads that a node serves from memory
	leaderHedgeDelay = time.Second            // calls that need the leader; each try adds to the leader's load
	minHedgeDelay    = 10 * time.Millisecond
)

// Do tries the nodes in order until one responds. All reads, and writes that have an idempotency key, fail over after any node failure.
// Other calls fail over only if the failed node definitely did not apply them. With [Options.Hedge], Do tries the next node without waiting
// for an unresponsive node to time out.
//
// The error is a [*Problem] if a node returned one, or an [*UnreachableError] if no node was reached. It is marked
// with [fault.Unknown] if a write may have been applied. Index, Cluster and Age of the response are also set after a
// [*Problem].
func Do[T any](ctx context.Context, c *Client, call Call[T]) (Response[T], error) {
	return sendToNodes[T](ctx, c, call.request, c.nodesFor(call.request))
}

func sendToNodes[T any](ctx context.Context, c *Client, call request, nodes []*endpoint) (Response[T], error) {
	return tryNodes(ctx, c, call, nodes, func(ctx context.Context, node *endpoint) (Response[T], error) {
		return send[T](ctx, c, node.url, call)
	})
}

// nodesFor returns all nodes in the order in which a call tries them.
func (c *Client) nodesFor(call request) []*endpoint {
	concurrent.Notify(c.refresher.used)
	return c.endpoints.order(!call.isRead(), call.timeout)
}

// nodeTry is a request to one node. Its result is set when it has ended.
type nodeTry[T any] struct {
	node   *endpoint
	start  time.Time
	result T
	err    error
}

// tryNodes calls try for each node in order until one responds or the error rules out failover. If the call is hedged,
// the next node is also tried while earlier ones are unresponsive. Earlier tries keep running, because the whole cluster may be slow.
func tryNodes[T any](
	ctx context.Context, c *Client, call request, nodes []*endpoint, try func(context.Context, *endpoint) (T, error),
) (T, error) {
	undecided, decide := context.WithCancel(ctx)
	defer decide()
	ended, open := make(chan *nodeTry[T]), 0
	hedgeDelay, halfTime := c.hedgeTimes(ctx, call, len(nodes))
	var hedge <-chan time.Time
	tryNext := func() {
		if len(nodes) == 0 {
			return
		}
		t := &nodeTry[T]{node: nodes[0], start: time.Now()}
		nodes, open = nodes[1:], open+1
		if hedgeDelay > 0 {
			hedge = time.After(hedgeDelay)
		}
		go func() {
			t.result, t.err = try(undecided, t.node)
			ended <- t
		}()
	}
	// Halfway through a hedged call, one node is retried. It may have a leader by then, or be a load balancer that picks another node.
	again := nodes[0]
	var failedTries []FailedTry
	var last *nodeTry[T]
	// The loop ends when a try returns a final result. If ctx ends first, the loop waits for one try so that it has an error to report.
	for tryNext(); open > 0 && (last == nil || undecided.Err() == nil); {
		select {
		case <-hedge:
			tryNext()
		case <-halfTime:
			nodes = append(nodes, again)
			tryNext()
		case last = <-ended:
			open--
			failedTries = append(failedTries, FailedTry{Node: last.node.url.String(), Err: last.err})
			if last.err != nil && (wasSlow(ctx, last.start) || ctx.Err() == nil && isNodeFailure(call, last.err)) {
				if switched := c.nodeFailed(last.node, last.err); switched != nil {
					nodes = slices.Insert(nodes, 0, switched)
				}
			}
			if last.err == nil || ctx.Err() != nil || !canTryNext(call, last.err) {
				decide()
				break
			}
			if is[*api.Problem](last.err) {
				again = last.node
			}
			tryNext()
		}
	}
	for range open { // These tries are canceled. One of them may have succeeded just before the cancellation.
		t := <-ended
		overtaken := ctx.Err() == nil && t.node != last.node && t.start.Before(last.start)
		if t.err == nil {
			last = t
		} else if overtaken || wasSlow(ctx, t.start) {
			c.nodeFailed(t.node, t.err)
		}
		failedTries = slices.Insert(failedTries, 0, FailedTry{Node: t.node.url.String(), Err: t.err})
	}
	if last.err == nil {
		c.latencyOf(call).Store(int64(time.Since(last.start)))
		// Refresh the node list only after a successful failover. If all nodes are failing, refreshes from every client would overload
		// them.
		if len(failedTries) > 1 {
			concurrent.Notify(c.refresher.failed)
		}
		return last.result, nil
	}
	err := mostSpecific(failedTries)
	unknown := func(t FailedTry) bool { return fault.IsUnknown(t.Err) }
	if !fault.IsUnknown(err) && slices.ContainsFunc(failedTries, unknown) && !isFinal(last.err) {
		err = fault.Unknown(err) // Another try may have been applied.
	}
	return last.result, err
}

// hedgeTimes returns how long a node may be unresponsive before the next one is tried, and a channel that fires halfway to the call's
// timeout. By then, every node has been tried. Both results are zero if the call must not be hedged.
func (c *Client) hedgeTimes(ctx context.Context, call request, nodes int) (hedgeDelay time.Duration, halfTime <-chan time.Time) {
	if !c.hedge || call.hedgeDelay == 0 {
		return 0, nil
	}
	half := call.timeout / 2
	if deadline, ok := ctx.Deadline(); ok {
		half = min(half, time.Until(deadline)/2)
	}
	hedgeDelay = max(call.hedgeDelay, 2*time.Duration(c.latencyOf(call).Load())) // More tries would not help a cluster that is slow.
	return max(min(hedgeDelay, half/time.Duration(nodes)), minHedgeDelay), time.After(max(half, minHedgeDelay))
}

// latencyOf returns the latency of the last successful try for this kind of call: local or through the leader.
func (c *Client) latencyOf(call request) *atomic.Int64 {
	if call.hedgeDelay == localHedgeDelay {
		return &c.localLatency
	}
	return &c.leaderLatency
}

// wasSlow reports whether a try ran for at least slowAfter and then hit the deadline of ctx.
func wasSlow(ctx context.Context, start time.Time) bool {
	return errors.Is(ctx.Err(), context.DeadlineExceeded) && time.Since(start) >= slowAfter
}

// nodeFailed records that a node failed or belongs to another cluster. If the client switches to another cluster, nodeFailed
// returns a node of the new cluster.
func (c *Client) nodeFailed(node *endpoint, err error) (switched *endpoint) {
	return c.session.chooseCluster(c.endpoints.failed(node, err))
}

// is reports whether an error is or wraps an error of type E.
func is[E error](err error) bool {
	_, ok := errors.AsType[E](err)
	return ok
}

// isNodeFailure reports whether an error was caused by the node, and not by the call.
func isNodeFailure(call request, err error) bool {
	problem, ok := errors.AsType[*api.Problem](err)
	return !ok || problem.Code == "" || problem.Code.Retryable() && canTryNext(call, err)
}

// canTryNext reports whether it is safe and useful to send a failed call to another node.
func canTryNext(call request, err error) bool {
	if is[*notSentError](err) || errors.Is(err, ErrClusterMismatch) {
		return true // Nothing was applied.
	}
	problem, ok := errors.AsType[*api.Problem](err)
	switch {
	case !ok || problem.Code == "":
		return call.isSafeToRetry()
	case problem.Code == api.CodeUnauthorized:
		return true // A node without a leader may not have received a new token yet.
	case !problem.Code.Retryable():
		return false
	default:
		return call.isSafeToRetry() || problem.Outcome == api.NotApplied
	}
}

// isFinal reports whether the state machine rejected a write. All tries with the same idempotency key get the same result.
func isFinal(err error) bool {
	refusals := []error{
		registry.ErrInvalid, registry.ErrServiceNotFound, registry.ErrInstanceNotFound, registry.ErrCheckNotFound,
		registry.ErrPreconditionFailed, registry.ErrSuperseded, fault.ErrConflict,
	}
	return slices.ContainsFunc(refusals, func(refusal error) bool { return errors.Is(err, refusal) })
}

// FailedTry is a try of a call that has failed at one node.
type FailedTry struct {
	Node string // base URL
	Err  error
}

// UnreachableError is returned if a request could not be sent to any node. Nothing was applied.
type UnreachableError struct {
	Tries []FailedTry // in order
}

func (e *UnreachableError) Error() string {
	reasons := make([]string, len(e.Tries))
	for i, failedTry := range e.Tries {
		reasons[i] = failedTry.Node + ": " + failedTry.Err.Error()
	}
	return "no node reachable (" + strings.Join(reasons, "; ") + ")"
}

// Unwrap returns the errors of all tries.
func (e *UnreachableError) Unwrap() []error {
	errs := make([]error, len(e.Tries))
	for i, failedTry := range e.Tries {
		errs[i] = failedTry.Err
	}
	return errs
}

// notSentError wraps an error that occurred before the client had a connection.
type notSentError struct{ err error }

func (e *notSentError) Error() string { return e.err.Error() }

func (e *notSentError) Unwrap() error { return e.err }

// mostSpecific returns the most useful error of several tries: the last problem that a node returned, or else the
// last error after the request was sent.
func mostSpecific(failedTries []FailedTry) error {
	for _, failedTry := range slices.Backward(failedTries) {
		if is[*api.Problem](failedTry.Err) {
			return failedTry.Err
		}
	}
	for _, failedTry := range slices.Backward(failedTries) {
		if !is[*notSentError](failedTry.Err) {
			return failedTry.Err
		}
	}
	return &UnreachableError{Tries: failedTries}
}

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
	for delay := minRetryDelay; ; delay = min(2*delay, maxRetryDelay) {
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
		wait := delay/2 + rand.N(delay)
		if time.Until(deadline) <= wait || !concurrent.Sleep(ctx, wait) {
			return response, err
		}
	}
}

func (c Call[T]) linearizable() Call[T] {
	c.query = maps.Clone(c.query)
	c.query.Set(api.ParamConsistency, api.Linearizable)
	c.timeout, c.hedgeDelay = leaderTimeout, leaderHedgeDelay
	return c
}
