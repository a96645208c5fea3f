package deploys

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/node/condition"
	"github.com/musterhq/muster/node/memlog"
	"github.com/musterhq/muster/registry"
)

// These are the delays of docs/reference/conditions.md, with room for a few lost reports.
const (
	reportDelay = 25 * time.Second
	windowDelay = time.Minute + reportDelay
)

// health is the truth about the service. Each time is zero unless the statement holds.
type health struct {
	isBlighted bool // All processes fail, as after the loss of their database.

	emptySince   time.Time // no process runs
	uselessSince time.Time // no process runs that could serve a call
	workingSince time.Time // a process serves calls, and none is broken
	isUnwanted   bool      // The processes were stopped on purpose.
	deafAt       time.Time // when the nodes last lost all reports
}

type disaster string

const (
	crash     disaster = "crash"
	powerLoss disaster = "power loss"
	blight    disaster = "blight"
	shutdown  disaster = "shutdown"
)

// strike takes the whole service down, perhaps during a fault of the registry, and then brings it back.
func (w *world) strike(ctx context.Context) {
	var kind disaster
	var fault faultKind
	w.locked(func() {
		kind = oneOf(w.random, crash, powerLoss, blight, shutdown)
		fault = oneOf(w.random, "", election, lostReports, excessReports, refusal)
	})
	w.note("disaster: %s, with the fault %q", kind, fault)
	done := make(chan struct{})
	go func() {
		defer close(done)
		w.cause(ctx, fault, nil)
	}()

	w.locked(func() { w.isBlighted, w.isUnwanted = kind == blight, kind == shutdown })
	for _, s := range w.slots {
		switch kind {
		case crash:
			w.stop(s, &registry.Exit{Signal: "SIGKILL"})
		case powerLoss:
			w.kill(s)
		case shutdown:
			w.stop(s, nil)
		case blight:
		}
	}
	<-done
	time.Sleep(reportDelay + 5*time.Second)

	w.note("recovery")
	for _, s := range w.slots {
		w.stop(s, nil)
		w.start(s, false)
	}
	w.locked(func() { w.isBlighted, w.isUnwanted = false, false })
	time.Sleep(windowDelay + 5*time.Second)
}

// observeHealth updates the truth about the service.
func (w *world) observeHealth() {
	all := w.processes()
	isGood := func(p *process) bool { return !w.isBroken(p) }
	serves := func(p *process) bool {
		i := w.entryOf(p)
		return i != nil && i.Discoverable()
	}
	hasGood := slices.ContainsFunc(all, isGood)
	works := slices.ContainsFunc(all, serves) && !slices.ContainsFunc(all, w.isBroken) && !w.listsTheDead(all)
	since := func(t *time.Time, holds bool) {
		if !holds {
			*t = time.Time{}
		} else if t.IsZero() {
			*t = time.Now()
		}
	}
	w.locked(func() {
		since(&w.emptySince, len(all) == 0)
		since(&w.uselessSince, !hasGood)
		since(&w.workingSince, works)
		if w.reportLoss == 1 || w.isDown {
			w.deafAt = time.Now()
		}
	})
}

// listsTheDead reports whether discovery has an instance at whose address no process runs.
func (w *world) listsTheDead(running []*process) bool {
	s := w.state().Service(service)
	if s == nil {
		return false
	}
	for i := range s.Instances() {
		if i.Discoverable() && !slices.ContainsFunc(running, func(p *process) bool { return p.address == i.Address }) {
			return true
		}
	}
	return false
}

// checkCondition compares the answer of a random node with the truth.
func (w *world) checkCondition(ctx context.Context) {
	w.observeHealth()
	var member *memlog.Member
	var h health
	var d disturbance
	w.locked(func() { member, h, d = oneOf(w.random, w.members...), w.health, w.disturbance })
	if d.isDown { // Package memlog does not let the state of its members age.
		return
	}
	view, err := member.Node.Read(ctx, node.Caller{}, node.Consistency{})
	if err != nil {
		return // The scenario has ended.
	}
	list, err := view.Conditions(ctx, condition.Query{Service: service})
	if err != nil {
		return
	}
	var got api.ServiceCondition // It stays zero for a service that has gone.
	if len(list.Services) > 0 {
		got = list.Services[0]
	}
	hasLasted := func(since time.Time, delay time.Duration, restarts ...time.Time) bool {
		return !since.IsZero() && time.Since(latest(append(restarts, since)...)) > delay
	}
	claim := func(truth string) {
		w.note("the node says: %s", got.Message)
		w.claim(fmt.Sprintf("the service %s, but is called %q (%s)", truth, got.Condition, got.Cause))
	}

	isDead := hasLasted(h.emptySince, client.DefaultTTL+graceSlack, d.ttlsBegin)
	failsCalls := w.callers != nobody && hasLasted(h.uselessSince, reportDelay, h.deafAt)
	switch {
	case (isDead || failsCalls) && got.Condition == api.ConditionWorking:
		claim("is down")
	case isDead && !h.isUnwanted && !got.Condition.IsTrouble() && got.Condition != api.ConditionMaintenance:
		claim("has died")
	case hasLasted(h.workingSince, reportDelay, h.deafAt) && got.Condition == api.ConditionDown:
		claim("serves its calls")
	case hasLasted(h.workingSince, windowDelay) && got.Condition != api.ConditionWorking && !w.hasLostInstances():
		excused := []api.Cause{api.CauseRejectedVersion, api.CauseMissingReports, api.CauseRestored}
		if !slices.Contains(excused, got.Cause) {
			claim("works")
		}
	}
}

func (w *world) hasLostInstances() bool {
	s := w.state().Service(service)
	return s != nil && slices.ContainsFunc(slices.Collect(s.Instances()), func(i *registry.Instance) bool {
		return i.Status != registry.Healthy
	})
}
