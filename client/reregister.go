package client

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
)

const (
	// Registrations are sent in batches, with a delay in between. If the registry has lost all
	// instances, this leaves room for other clients.
	maxBatchSize  = 100       // registrations
	maxBatchBytes = 512 << 10 // half of what the server accepts
	batchDelay    = 50 * time.Millisecond
)

// registerOutdated sends the registrations that are outdated, and then repairs the others. After
// half of the heartbeat interval, it leaves the rest for the next round, so that heartbeats are
// sent on time.
func (l *heartbeatLoop) registerOutdated(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, l.timeout())
	defer cancel()
	end := time.Now().Add(l.interval() / 2)
	for {
		rc := l.nextCall()
		if rc == nil {
			return l.repairRegistrations(ctx)
		}
		first := rc.targets[0].name
		traced, endSpan := l.group.tracer.start(ctx, "muster.Register", first.Service, first.ID)
		err := l.group.try(traced, rc)
		endSpan(&err)
		l.callDone(rc, err)
		for _, t := range rc.targets {
			t.unlock()
		}
		if err != nil && !isRefused(err) {
			return err
		}
		if !concurrent.Sleep(ctx, jitter(batchDelay)) || time.Now().After(end) {
			concurrent.Notify(l.wake)
			return nil
		}
	}
}

// nextCall locks registrations that have to be sent and returns a call for them, or nil. If the
// outcome of an earlier call is unknown, that call is retried first: with its key, it is applied
// only once.
func (l *heartbeatLoop) nextCall() *registerCall {
	l.group.mu.Lock()
	defer l.group.mu.Unlock()
	now := time.Now()
	var targets []target
	size := 0
	for r := range l.registrations {
		if len(targets) > 0 && r.wasRegistered() != targets[0].wasRegistered() {
			continue
		}
		if r.outdated == nil || now.Before(r.retryAt) || !r.tryLock() {
			continue
		}
		if len(targets) == 0 && len(r.uncertain) > 0 {
			if rc := r.uncertain[len(r.uncertain)-1]; rc.isCurrent() && rc.tryLockOthers(r) {
				return rc
			}
		}
		document, err := json.Marshal(r.document)
		if err != nil || (len(targets) > 0 && size+len(document) > maxBatchBytes) {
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
	return newRegisterCall(l.group.calls, targets...)
}

// tryLockOthers locks all targets except r, or none.
func (rc *registerCall) tryLockOthers(r *Registration) bool {
	others := slices.DeleteFunc(slices.Clone(rc.targets), func(t target) bool { return t.Registration == r })
	busy := slices.IndexFunc(others, func(t target) bool { return !t.tryLock() })
	for _, locked := range others[:max(busy, 0)] {
		locked.unlock()
	}
	return busy < 0
}

// callDone records the error of a register call. If a batch was refused because of one instance,
// only that one has failed.
func (l *heartbeatLoop) callDone(rc *registerCall, err error) {
	if err == nil {
		return
	}
	l.group.mu.Lock()
	defer l.group.mu.Unlock()
	targets := rc.targets
	if n, ok := failedItem(err, len(targets)); ok && isRefused(err) {
		targets = targets[n : n+1]
	}
	for _, t := range targets {
		if isSuperseded(err) && len(targets) == 1 {
			t.superseded()
		} else {
			t.failed(err)
		}
	}
}

// repairRegistrations calls [Registration.repair] for all registrations that no other call changes.
func (l *heartbeatLoop) repairRegistrations(ctx context.Context) error {
	l.group.mu.Lock()
	registrations := slices.Collect(maps.Keys(l.registrations))
	l.group.mu.Unlock()
	for _, r := range registrations {
		if !r.tryLock() {
			continue
		}
		err := r.repair(ctx, l.failedAt)
		r.unlock()
		if err != nil && !isRefused(err) {
			return err
		}
	}
	return nil
}

// repair resends a report that the registry does not have, or looks for a successor that is gone.
// The caller must have locked r.
func (r *Registration) repair(ctx context.Context, failedAt time.Time) error {
	r.group.mu.Lock()
	idle, superseded, reportPending := r.closing || r.outdated != nil, r.status.State == Superseded, r.reportPending
	r.group.mu.Unlock()
	switch {
	case idle:
	case superseded:
		return r.outlastSuccessor(ctx, failedAt)
	case reportPending:
		err := r.sendReport(ctx, nil)
		if isRefused(err) && !isNotFound(err) {
			r.group.logger.Warn("health report refused", "service", r.name.Service, "id", r.name.ID, "error", err)
		}
		return err
	}
	return nil
}
