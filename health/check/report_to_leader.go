package check

import (
	"context"
	"time"

	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

const (
	// batchDelay is how long a result waits, so that instances that fail together are reported in
	// one batch.
	batchDelay = 10 * time.Millisecond

	// reportTimeout limits the time to report a batch.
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

	Status     registry.Status      `json:"status"`
	Output     string               `json:"output"`
	Reason     registry.CheckReason `json:"reason,omitempty"`
	PassingFor time.Duration        `json:"passing_for,omitempty"` // see [Run.PassingFor]
	SeenBy     []string             `json:"seen_by"`               // the names of the nodes that agree
	Refresh    bool                 `json:"refresh,omitempty"`     // only the output is new, not the status

	// OthersRespond means that at least a third of the service's checked instances have responded
	// since the first timeout. So the network works, and the limit for timeouts does not apply.
	OthersRespond bool `json:"others_respond,omitempty"`
	firstTimeout  time.Time
}

// timedOut reports whether none of the nodes that ran the check got any response.
func (r *Result) timedOut() bool { return r.Reason == registry.ReasonTimeout }

// reasonOf returns the reason for the outcome of a single probe.
func reasonOf(outcome probe.Outcome) registry.CheckReason {
	switch outcome {
	case probe.Refused:
		return registry.ReasonRefused
	case probe.Timeout:
		return registry.ReasonTimeout
	default:
		return ""
	}
}

// evaluate reports the result of a run, if the status or the output of the check has to change.
func (c *Checker) evaluate(ctx context.Context, r Run) {
	c.outcomes[r.Result.Outcome].Add(1)
	result := Result{
		Service:      r.Instance.Service,
		ID:           r.Instance.ID,
		Incarnation:  r.Instance.Incarnation,
		Check:        r.Check.Name,
		Status:       r.Status,
		Output:       r.Result.Output,
		Reason:       reasonOf(r.Result.Outcome),
		PassingFor:   r.PassingFor,
		SeenBy:       []string{c.config.Name},
		firstTimeout: r.firstTimeout,
	}
	responded := r.Result.Outcome != probe.Timeout
	if r.Result.Outcome.Conclusive() {
		defer func() { c.recordResponse(&r, responded) }()
	}

	switch r.Result.Outcome {
	case probe.Forbidden:
		c.reportUnknown(&r, result)
		return
	case probe.Error:
		// A fault of this node changes no status.
		if r.Check.Status == registry.Unknown {
			c.reportUnknown(&r, result)
		}
		return
	case probe.Refused, probe.Timeout:
		if r.Status != registry.Unhealthy {
			return
		}
		// An instance that is unhealthy already needs no confirmation, unless this node is
		// isolated. Then only other nodes can notice that the instance has recovered.
		if r.Check.Status == registry.Unhealthy && !c.Isolated() {
			c.refresh(&r, result)
			return
		}
		if !c.confirm(ctx, &r, &result) {
			return
		}
		if result.Status == registry.Unknown {
			c.reportUnknown(&r, result)
			return
		}
		responded = !result.timedOut()
	case probe.Failed:
		if r.Status != registry.Unhealthy {
			return
		}
	default:
		c.setUnreachable(r.Instance.Address, 0)
	}

	switch {
	case result.Status != r.Check.Status || r.Check.Preserved:
		stillPreserved := r.Check.Preserved && result.timedOut()
		result.Refresh = r.RefreshDue && stillPreserved
		c.report(result)
	case r.Result.Outcome == probe.Passed && r.Status != registry.Healthy,
		r.Result.Outcome == probe.Warning && r.Status != registry.Warning:
		// The threshold is not reached yet, so this output would contradict the status.
	default:
		c.refresh(&r, result)
	}
}

// reportUnknown makes a check unknown, with an output that tells users why.
func (c *Checker) reportUnknown(r *Run, result Result) {
	result.Status = registry.Unknown
	result.Reason = ""
	explained := r.Check.Status == registry.Unknown && r.Check.Output != ""
	if explained {
		c.refresh(r, result)
	} else {
		c.report(result)
	}
}

// refresh reports a new output or reason of a check whose status stays the same.
func (c *Checker) refresh(r *Run, result Result) {
	differs := result.Output != r.Check.Output || result.Reason != r.Check.Reason
	if r.RefreshDue && differs {
		result.Refresh = true
		c.report(result)
	}
}

// report queues a result for the leader. It replaces an older result of the same check.
func (c *Checker) report(r Result) {
	c.reports.Add(1)
	c.mu.Lock()
	c.pending[checkKey{service: r.Service, id: r.ID, check: r.Check}] = r
	c.mu.Unlock()
	concurrent.Notify(c.wake)
}

// sendReports sends pending results to the leader until ctx ends. It drops results that it can't
// deliver, because the next run of the check reports them again.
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
