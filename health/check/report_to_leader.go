package check

import (
	"context"
	"time"

	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

const (
	// batchDelay collects the results of instances that fail together. reportTimeout limits the time to report a batch.
	batchDelay    = 10 * time.Millisecond
	reportTimeout = 10 * time.Second

	// maxBatch keeps a batch below the size limits of messages and log entries.
	maxBatch = 512
)

type checkKey struct{ service, id, check string }

// Result is the status that a check should have, as a node reports it to the leader.
type Result struct {
	Service     string `json:"service"`
	ID          string `json:"id"`
	Incarnation uint64 `json:"incarnation"` // of the instance that was checked
	Check       string `json:"check"`

	Status     registry.Status `json:"status"`
	Output     string          `json:"output"`
	TimedOut   bool            `json:"timed_out,omitempty"`   // the status is unhealthy, but no node got any response
	PassingFor time.Duration   `json:"passing_for,omitempty"` // see [Run.PassingFor]
	SeenBy     []string        `json:"seen_by"`               // the names of the nodes that agree
	Refresh    bool            `json:"refresh,omitempty"`     // the node reports the result for its new output

	// OthersRespond means that at least a third of the service's checked instances have responded since the first
	// timeout. So the network works, and the limit for timeouts does not apply.
	OthersRespond bool `json:"others_respond,omitempty"`
	firstTimeout  time.Time
}

// evaluate reports the result of a run, if the status or the output of the check has to change.
func (c *Checker) evaluate(ctx context.Context, r Run) {
	c.outcomes[r.Result.Outcome].Add(1)
	result := Result{
		Service: r.Instance.Service, ID: r.Instance.ID, Incarnation: r.Instance.Incarnation, Check: r.Check.Name,
		Status: r.Status, Output: r.Result.Output, PassingFor: r.PassingFor, SeenBy: []string{c.config.Name},
		firstTimeout: r.firstTimeout,
	}
	responded := r.Result.Outcome != probe.Timeout
	if r.Result.Outcome.Ran() {
		defer func() { c.recordResponse(&r, responded) }()
	}
	switch r.Result.Outcome {
	case probe.Error, probe.Forbidden:
		// The output explains the unknown status. An instance may have failed the check before its address was
		// forbidden, for example because a new node of the registry has the address. A check that may no longer read
		// the body must not stay healthy.
		outdated := r.Check.Status == registry.Unhealthy || (r.Check.Status != registry.Unknown && r.Check.ExpectBody != "")
		if (r.Check.Status == registry.Unknown && r.Check.Output == "") || (outdated && r.Result.Outcome == probe.Forbidden) {
			result.Status = registry.Unknown
			c.report(result)
		} else if r.Check.Status == registry.Unknown {
			c.refresh(&r, result)
		}
		return
	case probe.Refused, probe.Timeout:
		if r.Status != registry.Unhealthy {
			return
		}
		// If this node is isolated, only other nodes can notice that an unhealthy instance has recovered.
		if r.Check.Status == registry.Unhealthy && !c.Isolated() {
			c.refresh(&r, result)
			return
		}
		if !c.confirm(ctx, &r, &result) {
			return
		}
		responded = !result.TimedOut
	case probe.Failed:
		if r.Status != registry.Unhealthy {
			return
		}
	default:
		c.setUnreachable(r.Instance.Address, 0)
	}
	switch outcome := r.Result.Outcome; {
	case result.Status != r.Check.Status || r.Check.Preserved:
		result.Refresh = r.RefreshDue && r.Check.Preserved && result.TimedOut
		c.report(result)
	case outcome == probe.Passed && r.Status != registry.Healthy, outcome == probe.Warning && r.Status != registry.Warning:
		// The threshold is not reached yet, so this output would contradict the status.
	default:
		c.refresh(&r, result)
	}
}

// refresh reports a new output of a check whose status stays the same.
func (c *Checker) refresh(r *Run, result Result) {
	if r.RefreshDue && result.Output != r.Check.Output {
		result.Refresh = true
		c.report(result)
	}
}

// report queues a result for the leader. It replaces an older result of the same check.
func (c *Checker) report(r Result) {
	c.reports.Add(1)
	c.mu.Lock()
	c.pending[checkKey{r.Service, r.ID, r.Check}] = r
	c.mu.Unlock()
	concurrent.Notify(c.wake)
}

// sendReports sends pending results to the leader until ctx ends. It drops results that it can't deliver, because the
// next run of the check reports them again.
func (c *Checker) sendReports(ctx context.Context) {
	for {
		select {
		case <-c.wake:
		case <-ctx.Done():
			return
		}
		concurrent.Sleep(ctx, batchDelay)
		for batch := c.nextBatch(); len(batch) > 0; batch = c.nextBatch() {
			c.setOthersRespond(ctx, batch)
			callCtx, cancel := context.WithTimeout(ctx, reportTimeout)
			_, _ = CallReport.Send(callCtx, c.config.Cluster.CallLeaderIdempotent, batch)
			cancel()
		}
	}
}

func (c *Checker) nextBatch() (batch []Result) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for key, r := range c.pending {
		if len(batch) == maxBatch {
			break
		}
		batch = append(batch, r)
		delete(c.pending, key)
	}
	return batch
}
