package fsm

import (
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/history"
)

// origin describes the current entry for the history.
func (t *txn) origin(by codec.Client) history.Origin {
	return history.Origin{
		Index:      t.entry.index,
		Term:       t.entry.term,
		ProposedAt: t.entry.time(),
		By:         by,
		Instances:  t.registry.Len(),
	}
}

// followChanges applies the newest changes of instances to the rollouts, and adds them to the
// history. Every command that changes instances must call it.
func (t *txn) followChanges(by codec.Client) {
	changes := t.registry.ChangesFrom(t.recorded)
	for change := range changes {
		t.updateRollouts(change, by)
	}

	origin := t.origin(by)
	h := t.state.History()
	nextBefore := h.Next()
	for change := range changes {
		h = t.machine.history.Record(h, origin, change)
		t.recorded++
	}
	h = t.machine.history.RecordFailovers(h, origin, changes, t.registry.HealthyCopies)
	if h.Next() != nextBefore { // Set allocates memory, so it is called only after a change.
		store.Set(&t.state, h)
	}
}

// History returns the transitions of an instance up to an index, the newest first.
// The instance may have been deregistered.
func (m *Machine) History(service, id string, upTo uint64) []*history.Transition {
	return m.history.OfInstance(m.current.Load().History(), service, id, upTo)
}

// Records returns the records of the history that a query includes.
func (m *Machine) Records(q history.Query) history.List {
	return m.history.Select(m.current.Load().History(), q)
}

// LatestIncidents returns the latest record of each service that has had an incident.
func (m *Machine) LatestIncidents() map[string]*history.Incident {
	return m.history.LatestIncidents(m.current.Load().History())
}

// Losses returns the latest lost instance of services; see [history.Index.Losses].
func (m *Machine) Losses(selects func(history.Loss) bool) map[string]history.Loss {
	return m.history.Losses(selects)
}

// LatestFailover returns the latest record of a service's failovers, or nil.
func (m *Machine) LatestFailover(service string) *history.Failover {
	return m.history.LatestFailover(m.current.Load().History(), service)
}

// TransitionCount returns how many transitions to a condition this node has recorded since its
// start.
func (m *Machine) TransitionCount(to history.Condition, code history.CauseCode) uint64 {
	return m.history.Count(to, code)
}
