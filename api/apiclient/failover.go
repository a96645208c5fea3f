package apiclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/concurrent"
)

// slowAfter is the minimum time that a try must have run for an expired deadline to count as a node
// failure.
const slowAfter = 500 * time.Millisecond

// Do tries the nodes in order until one responds. All reads, and writes that have an idempotency
// key, fail over after any node failure. Other calls fail over only if the failed node definitely
// did not apply them. Most calls that are safe to repeat are also hedged, so they do not wait for
// an unresponsive node to time out. With [Options.ShortLived], no other call does either.
//
// The error is a [*api.Problem] if a node returned one, or an [*UnreachableError] if no node was
// reached. It is marked with [fault.Unknown] if a write may have been applied. Index, Cluster and
// Age of the response are also set after a [*api.Problem].
func Do[T any](ctx context.Context, c *Client, call Call[T]) (Response[T], error) {
	response, err := doUntyped(ctx, c, untyped(call))
	return typed[T](response), err
}

func doUntyped(ctx context.Context, c *Client, call request) (untypedResponse, error) {
	start := time.Now()
	nodes, err := c.readyNodeFirst(ctx, call)
	if err != nil {
		return untypedResponse{}, err
	}
	response, _, err := sendToNodes(ctx, c, call, nodes)
	c.outages.recordCall(ctx, call, start, err)
	if err == nil || is[*api.Problem](err) {
		concurrent.Notify(c.refresher.used) // only now, so that the refresh finds an idle connection
	}
	return response, err
}

// nodesFor returns all nodes in the order in which a call tries them.
// A write without a preference goes to the leader.
func (c *Client) nodesFor(call request) []*endpoint {
	if call.prefer == preferNone && !call.isRead() {
		call.prefer = preferLeader
	}
	return c.endpoints.order(call.prefer, call.timeout)
}

// sendToNodes is like [Do] for the given nodes. It also returns the node of the last try.
func sendToNodes(ctx context.Context, c *Client, call request, nodes []*endpoint) (untypedResponse, *endpoint, error) {
	return tryNodes(ctx, c, call, nodes, func(ctx context.Context, node *endpoint) (untypedResponse, error) {
		return send(ctx, c, node.url, call)
	})
}

// failover is one call with its tries. This file runs the tries, and records what each says about
// its node. node_order.go decides which node is tried next, hedge.go when to hedge, and
// retryable_errors.go which errors allow another try.
type failover struct {
	client *Client
	call   request
	try    tryFunc

	untried []*endpoint
	first   *nodeTry
	running []*nodeTry
	ended   chan *nodeTry // has room for all tries that run at the same time
	failed  []FailedTry
}

// nodeTry is a request to one node. Its response and its error are set when it has ended.
type nodeTry struct {
	node     *endpoint
	start    time.Time
	response untypedResponse
	err      error
}

// errOvertaken ends the other tries of a call that has succeeded.
var errOvertaken = fmt.Errorf("another node responded first: %w", context.Canceled)

type tryFunc func(context.Context, *endpoint) (untypedResponse, error)

// tryNodes calls try for one node after the other, until one responds or the error rules out a
// failover.
func tryNodes(
	ctx context.Context, c *Client, call request, nodes []*endpoint, try tryFunc,
) (untypedResponse, *endpoint, error) {
	f := &failover{client: c, call: call, try: try, untried: nodes, ended: make(chan *nodeTry, 2*len(nodes)+1)}
	last := f.run(ctx)
	f.recordUnresponsive(ctx, last)
	f.recordLatency(last)
	// The remaining tries were canceled. Wait for them if the call has failed, because their errors
	// tell whether a write was sent.
	for n := len(f.running); n > 0 && last.err != nil; n-- {
		if t := <-f.ended; t.err == nil {
			last = t
		} else {
			f.failed = slices.Insert(f.failed, 0, FailedTry{Node: t.node.url.String(), Err: t.err})
		}
	}
	if last.err != nil {
		return last.response, last.node, errorOfCall(f.failed)
	}
	return last.response, last.node, nil
}

// run starts tries until one decides the call, and returns that one. Earlier tries keep running
// until then, because the whole cluster may be slow. If ctx ends first, run waits for one try, so
// that it has an error to report.
func (f *failover) run(ctx context.Context) *nodeTry {
	tries, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	plan := f.client.planHedges(ctx, f.call, f.untried)
	usualEnd := time.Now().Add(f.call.timeout) // A try can take longer; see [Client.tryTimeout].
	repeat := time.Tick(plan.repeatAfter)      // A ticker of 0 never fires.
	var giveUp <-chan time.Time
	for {
		var hedge <-chan time.Time
		if len(f.untried) > 0 {
			f.startNext(tries)
			hedge = time.Tick(plan.delay)
		}
		select {
		case <-hedge:
			plan.delay = plan.laterDelay
		case <-repeat:
			f.untried = append(f.untried, plan.repeated...)
			repeat = nil
		case <-giveUp:
			cancel(fault.ErrTimeout)
		case t := <-f.ended:
			f.recordEnd(ctx, t)
			if t.err == nil {
				cancel(errOvertaken)
			}
			if tries.Err() != nil || !canTryNext(f.call, t.err) || len(f.running)+len(f.untried) == 0 {
				return t
			}
			if is[*api.Problem](t.err) && plan.delay > 0 && time.Now().Before(usualEnd) {
				plan.repeated = []*endpoint{t.node} // It may have a leader by then.
				// The cluster responds, so an unresponsive node gets no extra time.
				giveUp = time.After(time.Until(usualEnd))
			}
		}
	}
}

func (f *failover) startNext(ctx context.Context) {
	t := &nodeTry{node: f.untried[0], start: time.Now()}
	f.untried = f.untried[1:]
	f.first = cmp.Or(f.first, t)
	f.running = append(f.running, t)
	go func() {
		t.response, t.err = f.try(ctx, t.node)
		f.ended <- t
	}()
}

// recordEnd records a try that has ended before the call was decided.
func (f *failover) recordEnd(ctx context.Context, t *nodeTry) {
	f.running = slices.DeleteFunc(f.running, func(other *nodeTry) bool { return other == t })
	if t.err == nil {
		return
	}
	f.failed = append(f.failed, FailedTry{Node: t.node.url.String(), Err: t.err})
	if wasSlow(ctx, t.start) || (ctx.Err() == nil && isNodeFailure(f.call, t.err)) {
		if switched := f.client.nodeFailed(t.node, t.err); switched != nil {
			f.untried = slices.Insert(f.untried, 0, switched)
		}
	}
}

// recordUnresponsive records the nodes that had not responded when the last try decided the call.
func (f *failover) recordUnresponsive(ctx context.Context, last *nodeTry) {
	for _, t := range f.running {
		overtaken := ctx.Err() == nil && t.node != last.node && t.start.Before(last.start)
		if overtaken || wasSlow(ctx, t.start) {
			f.client.nodeFailed(t.node, fault.ErrTimeout)
		}
	}
}

// recordLatency records what the call says about the speed of the cluster.
func (f *failover) recordLatency(last *nodeTry) {
	switch c, took := f.client, time.Since(last.start); {
	case f.call.query.Has(api.ParamDrain): // The node waits on purpose.
	case last.err == nil || !isNodeFailure(f.call, last.err):
		c.latencies.responded(f.call.kind, took, last == f.first && len(f.running) > 0)
		c.endpoints.stayAt(last.node, c.shortLived || took > overloadLatency)
		c.dialer.responded(took)
		// Refreshes from every client would add to an overload.
		if last.err == nil && len(f.failed) > 0 && took <= overloadLatency {
			concurrent.Notify(c.refresher.failed)
		}
	case len(f.running)+len(f.failed) > 1 && errors.Is(mostSpecific(f.failed), fault.ErrTimeout):
		c.latencies.timedOut(f.call.kind, time.Since(f.first.start))
	}
}

// wasSlow reports whether a try ran for at least slowAfter and then hit the deadline of ctx.
func wasSlow(ctx context.Context, start time.Time) bool {
	return errors.Is(ctx.Err(), context.DeadlineExceeded) && time.Since(start) >= slowAfter
}

// nodeFailed records that a node failed or belongs to another cluster. If the client switches to
// another cluster, nodeFailed returns a node of the new cluster.
func (c *Client) nodeFailed(node *endpoint, err error) (switched *endpoint) {
	return c.session.chooseCluster(c.endpoints.failed(node, err))
}
