package deploys

import (
	"context"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/client/verdict"
	"github.com/musterhq/muster/registry"
)

// loop is how a deploy tool replaces one machine's process. It stops at the first step that fails.
type loop string

const (
	inPlace      loop = "in place"      // It stops the old process, and waits for the new one.
	sideBySide   loop = "side by side"  // It waits for a new process at another port, and stops the old one.
	maintenance  loop = "maintenance"   // It restarts the process between 'maintenance on' and 'maintenance off'.
	staleEntries loop = "stale entries" // It kills the old process, whose entry has no lease and another ID.
	impatient    loop = "impatient"     // It is like inPlace, but also stops a second process early.
)

const (
	startTimeout = 90 * time.Second // from the last extension
	endless      = 20 * time.Minute // No start may be extended for this long.
)

func (w *world) deploy(ctx context.Context) bool {
	var fleet []*slot
	w.locked(func() { fleet = slices.Clone(w.slots) })
	for n, s := range fleet {
		switch {
		case w.loop == sideBySide:
			next := w.newSlot()
			w.start(next, true)
			if !w.awaitReady(next) {
				return false
			}
			w.stop(s, nil)
			continue
		case w.loop == maintenance:
			if _, err := w.setMaintenance(ctx, s, true); err != nil {
				return false
			}
		}

		s.lock()
		w.stop(s, nil)
		w.start(s, true)
		s.unlock()
		if w.loop == impatient && n == 0 {
			time.Sleep(w.between(1, 8))
			w.stop(fleet[1], nil)
		}
		if !w.awaitReady(s) || (w.loop == maintenance && !w.endMaintenance(ctx, s)) {
			return false
		}
	}
	return true
}

// awaitReady waits like systemd.
func (w *world) awaitReady(s *slot) (isReady bool) {
	start := time.Now()
	for extendedAt := start; time.Since(extendedAt) < startTimeout && !isReady; time.Sleep(time.Second) {
		w.locked(func() {
			if isReady = s.isReady; s.extendedAt.After(extendedAt) {
				extendedAt = s.extendedAt
			}
		})
		if time.Since(start) > endless {
			w.claim("a start is extended forever")
			return false
		}
	}
	return isReady
}

func (w *world) setMaintenance(ctx context.Context, s *slot, enabled bool) (registry.Instance, error) {
	id := w.instanceAt(s, false).ID
	call := apiclient.SetMaintenance(service, id, registry.Maintenance{Enabled: enabled})
	i, err := persist(ctx, w, call)
	w.note("maintenance of %s is %t: %v", id, enabled, err)
	return i, err
}

// endMaintenance takes the steps of 'muster maintenance off'.
func (w *world) endMaintenance(ctx context.Context, s *slot) bool {
	ctx, cancel := context.WithTimeout(ctx, 6*time.Minute)
	defer cancel()
	s.lock() // The script runs on the machine, so it waits for a reboot.
	i, err := w.setMaintenance(ctx, s, false)
	s.unlock()
	if err != nil {
		return false
	}
	waiter := verdict.Waiter{
		Client: w.operator, Timeout: startTimeout, OnWait: func(error) {}, Show: func(api.Rollout) {},
	}
	unaccepted, err := waiter.Unaccepted(ctx, &i)
	if unaccepted != nil {
		var r api.Rollout
		if r, err = waiter.Await(ctx, service, unaccepted.Version()); err == nil && !r.State.Accepted() {
			return false
		}
	}
	if err == nil {
		w.checkGoodNews("'maintenance off' has succeeded")
	}
	return err == nil
}
