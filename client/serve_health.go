package client

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/client/lifecycle"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

// The times that [WithHealth] documents.
const (
	healthInterval = time.Second
	healthTimeout  = 5 * time.Second
	healthFailures = 3
)

// ownHealth runs the function of [WithHealth], and passes its verdict to the registry and the
// supervisor. The runs have a goroutine of their own, so that an outage of the registry can't delay
// them.
type ownHealth struct {
	check     func(context.Context) error // nil for none
	ttlChecks []string                    // the names of those that get its results
	interval  time.Duration
	readiness *lifecycle.Reporter
	logger    *slog.Logger

	verdict atomic.Pointer[registry.Report] // nil until the first run has ended
	ran     chan struct{}                   // is notified after each run that agrees with the verdict
	call    chan error                      // gets the result of the latest call of check
	sent    *registry.Report                // the verdict that the current registration has
}

func (s *service) newOwnHealth() *ownHealth {
	h := &ownHealth{
		check: s.health, interval: healthInterval, readiness: s.life.Readiness, logger: s.logger,
		ran: make(chan struct{}, 1),
	}
	if h.check == nil {
		h.verdict.Store(&registry.Report{Status: registry.Healthy})
	}
	for _, c := range s.life.Instance.Normalize().Checks {
		if c.TTL > 0 {
			h.ttlChecks = append(h.ttlChecks, c.Name)
			h.interval = min(h.interval, time.Duration(c.TTL)/heartbeatsPerTTL)
		}
	}
	return h
}

// run calls the function until ctx ends.
func (h *ownHealth) run(ctx context.Context) {
	if h.check == nil {
		return
	}
	failures := healthFailures // The first result counts at once.
	for {
		err := h.runOnce(ctx)
		if ctx.Err() != nil {
			return
		}
		failures++
		if err == nil {
			failures = 0
		}
		if err == nil || failures >= healthFailures {
			h.setVerdict(ctx, err)
			concurrent.Notify(h.ran)
		}
		if !concurrent.Sleep(ctx, h.interval) {
			return
		}
	}
}

// runOnce returns within the timeout even if the function ignores its context. It then waits for
// that call again the next time, so that calls never pile up.
func (h *ownHealth) runOnce(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, healthTimeout)
	defer cancel()
	if isRunning := h.call != nil && len(h.call) == 0; !isRunning {
		call := make(chan error, 1)
		h.call = call
		go func() { call <- h.check(ctx) }()
	}
	select {
	case err := <-h.call:
		h.call = nil
		return err
	case <-ctx.Done():
		return fmt.Errorf("health function did not return within %s", healthTimeout)
	}
}

// setVerdict changes the verdict if its status changes. The text of an error may differ with each
// run, and a write for each would flood the log of the cluster.
func (h *ownHealth) setVerdict(ctx context.Context, failure error) {
	next := registry.Report{Status: registry.Healthy}
	if failure != nil {
		next = registry.Report{Status: registry.Unhealthy, Output: failure.Error()}
	}
	last := h.verdict.Load()
	if last != nil && last.Status == next.Status {
		return
	}
	h.readiness.SetUnhealthy(failure != nil)
	h.verdict.Store(&next)
	if failure != nil {
		h.logger.WarnContext(ctx, "instance is unhealthy", "error", failure)
	} else if last != nil {
		h.logger.InfoContext(ctx, "instance is healthy")
	}
}

func (h *ownHealth) hasPassed() bool {
	verdict := h.verdict.Load()
	return verdict != nil && verdict.Status == registry.Healthy
}

// registerOptions waits for the first verdict, and returns the options for a registration with it.
// It returns false if ctx ends first.
func (h *ownHealth) registerOptions(ctx context.Context) (_ []RegisterOption, ok bool) {
	if h.verdict.Load() == nil && !concurrent.Receive(ctx, h.ran) {
		return nil, false
	}
	h.sent = h.verdict.Load()
	if h.sent.Status != registry.Healthy {
		return []RegisterOption{AsUnhealthy(h.sent.Output)}, true
	}
	return nil, true
}

// report passes the verdicts on to a registration until ctx ends. It ignores the errors: the client
// retries a report about the instance, and the ttl checks get another one after the next run.
func (h *ownHealth) report(ctx context.Context, r *Registration) {
	for concurrent.Receive(ctx, h.ran) {
		verdict := h.verdict.Load()
		if verdict != h.sent {
			h.sent = verdict
			_ = r.ReportCheck(ctx, "", verdict.Status, verdict.Output)
		}
		for _, name := range h.ttlChecks {
			_ = r.ReportCheck(ctx, name, verdict.Status, verdict.Output)
		}
	}
}
