package client

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/pause"
	"github.com/musterhq/muster/registry"
)

const (
	// minWriteTimeout is the lower limit for registrations and reports of a heartbeat loop.
	minWriteTimeout = 2 * time.Second

	// Registrations are sent in batches, with a delay in between. If the registry has lost all instances, this leaves
	// room for other clients.
	maxBatchSize  = 100       // registrations
	maxBatchBytes = 512 << 10 // half of what the server accepts
	batchDelay    = 50 * time.Millisecond
)

func (l *heartbeatLoop) heartbeatsAnswered(heartbeats []heartbeat, answer api.HeartbeatResponse) {
	l.group.mu.Lock()
	defer l.group.mu.Unlock()
	outdated := make(map[api.InstanceName]error, len(answer.Missing)+len(answer.Differs))
	for _, name := range answer.Missing {
		outdated[name] = ErrForgotten
	}
	for _, name := range answer.Differs {
		outdated[name] = ErrReplaced
	}
	for _, name := range answer.Conflict {
		outdated[name] = registry.ErrSuperseded
	}
	for _, h := range heartbeats {
		r, reason := h.Registration, outdated[h.name]
		switch {
		case r.closing || r.digest != h.sentDigest: // The answer is about an earlier document.
		case errors.Is(reason, registry.ErrSuperseded):
			r.superseded()
		case reason != nil:
			r.outdated, r.retryAt = reason, time.Time{}
		default:
			r.status.LastHeartbeat = time.Now()
			if r.status.State != Registered && r.outdated == nil {
				r.setState(Registered, nil)
			}
		}
	}
}

// registerOutdated registers the members that need it, and then repeats lost health reports. After half of the
// heartbeat interval, it leaves the rest for the next round, so that heartbeats are sent on time.
func (l *heartbeatLoop) registerOutdated(ctx context.Context) error {
	end := time.Now().Add(l.interval() / 2)
	for {
		a := l.nextAttempt()
		if a == nil {
			return l.repeatReports(ctx)
		}
		err := l.group.try(ctx, a, max(l.timeout(), minWriteTimeout))
		l.attemptDone(ctx, a, err)
		for _, t := range a.targets {
			t.unlock()
		}
		if err != nil && !isRefused(err) {
			return err
		}
		if !pause.For(ctx, jitter(batchDelay)) {
			return nil
		}
		if time.Now().After(end) {
			notify(l.wake)
			return nil
		}
	}
}

// nextAttempt locks members that have to be registered and returns an attempt for them, or nil. If the outcome of an
// attempt is unknown, it is repeated first: with its key, it is applied only once.
func (l *heartbeatLoop) nextAttempt() *attempt {
	l.group.mu.Lock()
	defer l.group.mu.Unlock()
	now := time.Now()
	var targets []target
	size := 0
	for r := range l.members {
		if len(targets) > 0 && r.wasRegistered() != targets[0].wasRegistered() {
			continue
		}
		if r.outdated == nil || now.Before(r.retryAt) || !r.tryLock() {
			continue
		}
		if len(targets) == 0 && len(r.uncertain) > 0 {
			if a := r.uncertain[len(r.uncertain)-1]; a.isCurrent() && a.tryLockOthers(r) {
				return a
			}
		}
		document, err := json.Marshal(r.document)
		if err != nil || len(targets) > 0 && size+len(document) > maxBatchBytes {
			r.unlock()
			continue
		}
		size += len(document)
		targets = append(targets, target{r, r.version, r.document})
		if len(targets) == maxBatchSize {
			break
		}
	}
	if len(targets) == 0 {
		return nil
	}
	return newAttempt(l.group.calls, targets...)
}

// tryLockOthers locks all targets except r, or none.
func (a *attempt) tryLockOthers(r *Registration) bool {
	var locked []*Registration
	for _, t := range a.targets {
		if t.Registration == r {
			continue
		}
		if !t.tryLock() {
			for _, other := range locked {
				other.unlock()
			}
			return false
		}
		locked = append(locked, t.Registration)
	}
	return true
}

// attemptDone records the error of an attempt. If a batch was refused because of one instance, only that one has
// failed.
func (l *heartbeatLoop) attemptDone(ctx context.Context, a *attempt, err error) {
	if err == nil || ctx.Err() != nil {
		return
	}
	l.group.mu.Lock()
	defer l.group.mu.Unlock()
	targets := a.targets
	if p, ok := errors.AsType[*api.Problem](err); ok && isRefused(err) && p.Position != nil {
		if n := *p.Position; n >= 0 && n < len(targets) {
			targets = targets[n : n+1]
		}
	}
	for _, t := range targets {
		if isSuperseded(err) && len(targets) == 1 {
			t.superseded()
		} else {
			t.failed(err)
		}
	}
}

// repeatReports repeats the health reports that the registry has lost.
func (l *heartbeatLoop) repeatReports(ctx context.Context) error {
	l.group.mu.Lock()
	var pending []*Registration
	for r := range l.members {
		if r.reportPending && r.outdated == nil {
			pending = append(pending, r)
		}
	}
	l.group.mu.Unlock()
	for _, r := range pending {
		if !r.tryLock() {
			continue
		}
		err := r.repeatReport(ctx, max(l.timeout(), minWriteTimeout))
		r.unlock()
		if err != nil {
			return err
		}
	}
	return nil
}

// repeatReport repeats the last report if the registry does not have it. The caller must have locked r.
func (r *Registration) repeatReport(ctx context.Context, timeout time.Duration) error {
	r.group.mu.Lock()
	report, pending := r.report, r.reportPending && !r.closing && r.outdated == nil
	r.group.mu.Unlock()
	if !pending {
		return nil
	}
	_, err := api.Do(ctx, r.group.calls, api.ReportHealth(r.name.Service, r.name.ID, *report).WithTimeout(timeout))
	if isNotFound(err) {
		return nil // The next heartbeat detects that the instance is missing.
	}
	if err != nil && !isRefused(err) {
		return err
	}
	if err != nil {
		r.group.logger.Warn("health report refused", "service", r.name.Service, "id", r.name.ID, "error", err)
	}
	r.group.mu.Lock()
	defer r.group.mu.Unlock()
	r.reportPending = false
	return nil
}
