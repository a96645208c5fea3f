package fsm

import (
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/internal/operation"
	"github.com/musterhq/muster/store"
)

// historyIndex finds the transitions of an instance in the newest [store.History], and those that must be removed. Readers
// may not see that history yet. The caller of its methods must hold mu, except for reset and newestFirst.
type historyIndex struct {
	mu        sync.Mutex
	instances map[instanceKey]*instanceHistory
	full      map[instanceKey]*instanceHistory // with MaxTransitionsPerInstance, so that older ones may have been removed
	totals    [numKinds]struct {
		count  int
		oldest uint64 // no transition of the kind has a lower number
	}
}

// kind separates transitions with different limits.
type kind int

const (
	kindCondition kind = iota // the condition has changed
	kindUpdate                // see [codec.Transition.IsUpdate]
	numKinds
)

func kindOf(t *codec.Transition) kind {
	if t.IsUpdate() {
		return kindUpdate
	}
	return kindCondition
}

var historyLimits = [numKinds]struct{ perInstance, total int }{
	kindCondition: {store.MaxTransitionsPerInstance, store.MaxTransitions},
	kindUpdate:    {store.MaxUpdatesPerInstance, store.MaxUpdates},
}

type instanceKey struct{ service, id string }

// instanceHistory has the numbers of an instance's transitions, the oldest first. There is at least one. The transitions
// share the strings in the key.
type instanceHistory struct {
	key     instanceKey
	numbers [numKinds][]uint64
}

func (x *historyIndex) reset(history store.History) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.instances, x.full = map[instanceKey]*instanceHistory{}, map[instanceKey]*instanceHistory{}
	clear(x.totals[:])
	for number, t := range history.Since(0) {
		x.add(x.instance(t.Service, t.ID), kindOf(t), number)
	}
}

func (x *historyIndex) instance(service, id string) *instanceHistory {
	of := x.instances[instanceKey{service, id}]
	if of == nil {
		// The names may be parts of a whole registration.
		of = &instanceHistory{key: instanceKey{strings.Clone(service), strings.Clone(id)}}
		x.instances[of.key] = of
	}
	return of
}

func (x *historyIndex) add(of *instanceHistory, k kind, number uint64) {
	of.numbers[k] = append(of.numbers[k], number)
	x.totals[k].count++
	if k == kindCondition && len(of.numbers[k]) == store.MaxTransitionsPerInstance {
		x.full[of.key] = of
	}
}

// record adds a transition to the history. If there are too many of its kind, it removes one of the same instance, or the
// oldest of all.
func (x *historyIndex) record(history store.History, t codec.Transition, cause codec.Cause) store.History {
	of := x.instance(t.Service, t.ID)
	t.Service, t.ID = of.key.service, of.key.id
	k := kindOf(&t)
	x.add(of, k, history.Next())
	history = history.Add(&t, cause)
	switch {
	case len(of.numbers[k]) > historyLimits[k].perInstance:
		number := of.numbers[k][0]
		if k == kindUpdate {
			number = mostRepeated(history, of.numbers[k])
		}
		return x.remove(history, number)
	case x.totals[k].count > historyLimits[k].total:
		return x.remove(history, x.oldest(history, k))
	}
	return history
}

// mostRepeated returns the oldest update of those fields that changed most often. So a field that changes all the time does
// not displace the rest.
func mostRepeated(history store.History, numbers []uint64) (oldest uint64) {
	changes := make([][]operation.FieldChange, len(numbers))
	for n, number := range numbers {
		changes[n] = history.At(number).Cause.Changes
	}
	sameField := func(a, b operation.FieldChange) bool { return a.Field == b.Field }
	most := 0
	for n, number := range numbers {
		count := 0
		for _, other := range changes {
			if slices.EqualFunc(changes[n], other, sameField) {
				count++
			}
		}
		if 2*count >= len(numbers) { // No other fields can have changed more often.
			return number
		}
		if count > most {
			oldest, most = number, count
		}
	}
	return oldest
}

func (x *historyIndex) oldest(history store.History, k kind) uint64 {
	for number, t := range history.Since(x.totals[k].oldest) {
		if kindOf(t) == k {
			x.totals[k].oldest = number
			return number
		}
	}
	return history.Next()
}

func (x *historyIndex) remove(history store.History, number uint64) store.History {
	t := history.At(number)
	k, of := kindOf(t), x.instances[instanceKey{t.Service, t.ID}]
	n, _ := slices.BinarySearch(of.numbers[k], number)
	of.numbers[k] = slices.Delete(of.numbers[k], n, n+1)
	x.totals[k].count--
	if k == kindCondition && len(of.numbers[k]) < store.MaxTransitionsPerInstance {
		delete(x.full, of.key)
	}
	if len(of.numbers[kindCondition])+len(of.numbers[kindUpdate]) == 0 {
		delete(x.instances, of.key)
	}
	return history.Remove(number)
}

// newestFirst returns the numbers of an instance's transitions.
func (x *historyIndex) newestFirst(key instanceKey) []uint64 {
	x.mu.Lock()
	defer x.mu.Unlock()
	of := x.instances[key]
	if of == nil {
		return nil
	}
	numbers := slices.Concat(of.numbers[:]...)
	slices.Sort(numbers)
	slices.Reverse(numbers)
	return numbers
}

// recordTransition adds a change to the history if it changes the condition of the instance, its registration or the reason
// of its maintenance. The caller must hold the lock of the history index.
func (m *Machine) recordTransition(
	history store.History, e *logEntry, by codec.Client, change operation.Change,
) store.History {
	from, to := operation.ConditionOf(change.Old), operation.ConditionOf(change.New)
	if from == to && !change.Visible() {
		return history
	}
	cause := codec.Cause{By: by, Term: e.term}
	cause.Rule, cause.Check, cause.Cause = operation.Explain(change)
	if from == to && cause.Changes == nil && cause.Rule != operation.RuleMaintenance {
		return history
	}
	m.transitions[to][cause.Rule].Add(1)
	instance := change.Instance()
	return m.history.record(history, codec.Transition{
		Service: instance.Service, ID: instance.ID, Index: e.index, Time: e.proposedAt.UnixNano(), From: from, To: to,
	}, cause)
}

// recordRestore returns the history with the differences between two states.
func (m *Machine) recordRestore(before, next *store.State, e *logEntry, by codec.Client) store.History {
	m.history.mu.Lock()
	defer m.history.mu.Unlock()
	history, old, restored := before.History, before.Registry.Txn(), next.Registry.Txn()
	for service := range before.Registry.Services() {
		for i := range service.Instances() {
			change := operation.Change{Old: i, New: restored.Instance(i.Service, i.ID)}
			history = m.recordTransition(history, e, by, change)
		}
	}
	for service := range next.Registry.Services() {
		for i := range service.Instances() {
			if old.Instance(i.Service, i.ID) == nil {
				history = m.recordTransition(history, e, by, operation.Change{New: i})
			}
		}
	}
	return history
}

// TransitionCount returns how many transitions to a condition this node has recorded since its start.
func (m *Machine) TransitionCount(to operation.Condition, rule operation.Rule) uint64 {
	return m.transitions[to][rule].Load()
}

// History returns the transitions of an instance up to an index, the newest first. The instance may have been deregistered.
func (m *Machine) History(service, id string, upTo uint64) (transitions []*codec.Transition) {
	numbers := m.history.newestFirst(instanceKey{service, id})
	history := m.current.Load().History
	for _, number := range numbers {
		// The state may be older than the numbers, newer, or another one altogether after a restore.
		t := history.At(number)
		if t != nil && t.Index <= upTo && t.Service == service && t.ID == id {
			transitions = append(transitions, t)
		}
	}
	return transitions
}

// TransitionQuery selects transitions.
type TransitionQuery struct {
	Service, ID  string    // empty for all
	Services     []string  // sorted; the service must be one of them, unless there are none
	Since, Until time.Time // zero for no limit
	After, UpTo  uint64    // the indexes of the log entries: after the first one, and up to the other
	Limit        int
}

func (q *TransitionQuery) includes(service, id string) bool {
	if _, found := slices.BinarySearch(q.Services, service); !found && len(q.Services) > 0 {
		return false
	}
	return (q.Service == "" || q.Service == service) && (q.ID == "" || q.ID == id)
}

// TransitionList is the result of a [TransitionQuery].
type TransitionList struct {
	Transitions []*codec.Transition // the newest first
	More        bool                // older transitions match too, but the limit is reached

	// CompleteSince is when the history begins, because older transitions were removed. This does not consider updates. It is
	// zero if the history reaches back to Since.
	CompleteSince time.Time
}

// Transitions returns transitions of all instances. The instances may have been deregistered.
func (m *Machine) Transitions(q TransitionQuery) (list TransitionList) {
	history := m.current.Load().History
	if begin := m.historyBegin(history, &q); begin.After(q.Since) {
		list.CompleteSince = begin
	}
	for _, t := range history.Backward() {
		at := time.Unix(0, t.Time)
		switch {
		case t.Index <= q.After:
			return list
		case t.Index > q.UpTo, !q.includes(t.Service, t.ID), at.Before(q.Since), !q.Until.IsZero() && at.After(q.Until):
			continue // An older transition can have a later time, because the clocks of the leaders differ.
		}
		if len(list.Transitions) == q.Limit {
			list.More = true
			return list
		}
		list.Transitions = append(list.Transitions, t)
	}
	return list
}

// historyBegin returns the time of the oldest transition before which others were removed that a query would include. It
// returns the zero time if there is none.
func (m *Machine) historyBegin(history store.History, q *TransitionQuery) (begin time.Time) {
	x := &m.history
	x.mu.Lock()
	defer x.mu.Unlock()
	var oldest []uint64
	if x.totals[kindCondition].count == store.MaxTransitions {
		oldest = append(oldest, x.oldest(history, kindCondition))
	}
	for key, of := range x.full {
		if q.includes(key.service, key.id) {
			oldest = append(oldest, of.numbers[kindCondition][0])
		}
	}
	for _, number := range oldest {
		if t := history.At(number); t != nil && time.Unix(0, t.Time).After(begin) {
			begin = time.Unix(0, t.Time)
		}
	}
	return begin
}
