package deploys

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/node/timeline"
	"github.com/musterhq/muster/registry"
)

// learningTime is how long callers may need to learn of a verdict, and processes to register again after a fault.
const learningTime = 15 * time.Second

// truth is what the monitor has seen.
type truth struct {
	claims        map[string]bool
	rejectedSince time.Time // zero unless the new version has been rejected; nobody promotes or retries it
	lackedAt      time.Time // when no process of the old version was last seen serving
}

// claim reports a false claim once.
func (w *world) claim(text string) {
	var isNew bool
	w.locked(func() {
		if w.claims == nil {
			w.claims = map[string]bool{}
		}
		isNew, w.claims[text] = !w.claims[text], true
	})
	if isNew {
		w.note("FALSE CLAIM: %s", text)
		w.Errorf("false claim: %s", text)
	}
}

// entryOf returns the instance under which callers know a process with its own version, or nil.
func (w *world) entryOf(p *process) *registry.Instance {
	i, err := w.state().Instance(service, p.id)
	if err != nil || (i.Version() != oldVersion) != p.isNew {
		return nil
	}
	return i
}

func (w *world) processes() (all []*process) {
	w.locked(func() {
		for _, s := range w.slots {
			if s.process != nil {
				all = append(all, s.process)
			}
		}
	})
	return all
}

func (w *world) runsNewVersion() bool {
	return slices.ContainsFunc(w.processes(), func(p *process) bool { return p.isNew && w.entryOf(p) != nil })
}

func (w *world) hasBaseline() bool {
	return slices.ContainsFunc(w.processes(), func(p *process) bool {
		i, err := w.state().Instance(service, p.id)
		return !p.isNew && (err != nil || !i.Maintenance.Enabled)
	})
}

// hasBeenCalm reports whether no fault has kept the registry from the truth for a while. The caller holds the lock.
func (w *world) hasBeenCalm(d time.Duration) bool {
	return !w.isDown && w.refuseWrite == nil && time.Since(w.calmSince) > d
}

// checkGoodNews checks a statement that the new version may replace the old one.
func (w *world) checkGoodNews(news string) {
	hasBaseline := w.hasBaseline()
	w.locked(func() { hasBaseline = hasBaseline && time.Since(w.lackedAt) > learningTime })
	// Nothing shows that a version fails unless somebody calls it.
	isKnowable := w.callers != nobody || w.build == emptyVersion
	if w.build != good && hasBaseline && isKnowable {
		w.claim(fmt.Sprintf("%s, but the version is %s", news, w.build))
	}
}

func (w *world) checkReadiness(s *slot, p *process) {
	var wasDown, wasHeld bool
	w.locked(func() {
		wasDown = w.isDown || time.Since(w.downAt) < 3*time.Second
		wasHeld = s.hasHoldCache
	})
	i := w.entryOf(p)
	if p.registration.Status().LastHeartbeat.IsZero() {
		i = nil // It belongs to an earlier process.
	}
	switch {
	case i == nil && wasDown && !wasHeld: // The one exception.
	case i == nil && !wasDown:
		w.claim("an instance is ready, but not registered")
	case i != nil && i.Maintenance.Enabled: // It gets no calls, and 'maintenance off' has the last word.
	default:
		w.checkGoodNews("an instance is ready")
	}
}

// answer returns the process that answers a call to a slot, or nil.
func (w *world) answer(s *slot) (p *process) {
	var isKnown bool
	w.locked(func() {
		p = s.process
		isRejected := !w.rejectedSince.IsZero() && time.Since(w.rejectedSince) > learningTime
		isKnown = isRejected && w.hasBeenCalm(learningTime) && time.Since(w.lackedAt) > learningTime
	})
	// A process that has yet to register can be reached only through the entry of another one.
	if isKnown && p != nil && p.isNew && w.entryOf(p) != nil && w.hasBaseline() {
		w.claim("a rejected version answers a call")
	}
	return p
}

func (w *world) monitor(ctx context.Context) {
	var last registry.Rollout
	uncappedFor := 0
	for concurrent.Sleep(ctx, time.Second) {
		var r registry.Rollout
		if record := w.state().Policy(service).RolloutRecords().Find(newVersion); record != nil {
			r = *record
		}
		if r != last {
			w.note("rollout: %s %s, cap %g; %s", r.State, r.Reason.Code, r.Cap, timeline.RolloutReason(r.Reason))
		}
		if r.State.Accepted() && !last.State.Accepted() {
			w.checkGoodNews("the version is " + string(r.State))
		}
		last = r

		isRejected := r.State == registry.RolloutRolledBack || (w.build == emptyVersion && w.runsNewVersion())
		hasBaseline := w.hasBaseline()
		w.locked(func() {
			if isRejected && w.rejectedSince.IsZero() {
				w.rejectedSince = time.Now()
			}
			if !hasBaseline {
				w.lackedAt = time.Now()
			}
		})

		if uncappedFor++; !w.isUncappedAndBroken(ctx, r) {
			uncappedFor = 0
		} else if uncappedFor > 7 { // That is more than one reading.
			w.claim("a canary that fails every call has no cap")
		}
		w.checkLeases()
		w.checkCondition(ctx)
		for _, s := range w.slotsWithStaleEntries() {
			w.checkStaleEntry(s)
		}
	}
}

func (w *world) slotsWithStaleEntries() (slots []*slot) {
	if w.loop == staleEntries {
		w.locked(func() { slots = slices.Clone(w.slots) })
	}
	return slots
}

// isUncappedAndBroken reports whether the leader has seen a canary fail that an impatient tool has uncapped.
func (w *world) isUncappedAndBroken(ctx context.Context, r registry.Rollout) bool {
	isUncapped := r.State == registry.RolloutRunning && r.Cap == 0
	isBusy := w.callers == many || w.callers == tcp
	if !isUncapped || !isBusy || w.loop != impatient || w.build != failing || len(w.faults) > 0 {
		return false
	}
	response, _ := apiclient.Do(ctx, w.operator, apiclient.GetRollout(service, newVersion))
	progress := response.Body.Progress
	return progress != nil && progress.Canary.Failed >= 4 && progress.Baseline.Successful >= 2*progress.Canary.Failed
}
