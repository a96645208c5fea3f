package history

import (
	"crypto/sha256"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/registry/operation"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/codec"
)

// Index finds the transitions of an instance in the newest [History], and those that must be removed. Readers
// may not see that history yet. Call Reset first. One goroutine may record while any number of others query.
type Index struct {
	counts [NumConditions][NumRules]atomic.Uint64

	mu     sync.Mutex
	lists  lists
	full   map[instanceKey]struct{} // with MaxTransitionsPerInstance, so that older ones may have been removed
	totals [numKinds]struct {
		bytes  int
		oldest uint64 // no transition of the kind has a lower number
	}
}

type instanceKey struct{ service, id string }

// Reset makes a history the newest one.
func (x *Index) Reset(history History) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.lists, x.full = newLists(), map[instanceKey]struct{}{}
	clear(x.totals[:])
	for number, t := range history.Since(0) {
		x.add(t, number)
		x.totals[kindOf(t)].bytes += sizeOf(t, t.Cause)
	}
}

// add adds a transition to its list, and returns the list.
func (x *Index) add(t *Transition, number uint64) []uint64 {
	k := kindOf(t)
	key := listOf(t.Service, t.ID, k)
	numbers := append(x.lists.get(key), number)
	x.lists.set(key, numbers)
	if k == kindCondition && len(numbers) == MaxTransitionsPerInstance {
		x.full[instanceKey{t.Service, t.ID}] = struct{}{}
	}
	return numbers
}

func (x *Index) remove(history History, number uint64) History {
	t := history.At(number)
	k := kindOf(t)
	key := listOf(t.Service, t.ID, k)
	numbers := x.lists.get(key)
	n, _ := slices.BinarySearch(numbers, number)
	numbers = slices.Delete(numbers, n, n+1)
	x.lists.set(key, numbers)
	x.totals[k].bytes -= sizeOf(t, t.Cause)
	if k == kindCondition && len(numbers) < MaxTransitionsPerInstance {
		delete(x.full, instanceKey{t.Service, t.ID})
	}
	return history.Remove(number)
}

// Origin is the log entry and the client from which a change came.
type Origin struct {
	Index, Term uint64
	ProposedAt  time.Time
	By          codec.Client
	Instances   int // in the registry after the change, for the size limits
}

// Record adds a change to the newest history if it changes the condition of the instance, its registration or the
// reason of its maintenance.
func (x *Index) Record(history History, o Origin, change operation.Change) History {
	from, to := ConditionOf(change.Old), ConditionOf(change.New)
	if from == to && !change.Visible() {
		return history
	}
	cause := Explain(change)
	if from == to && cause.Changes == nil && cause.Rule != RuleMaintenance {
		return history
	}
	cause.By, cause.Term = o.By, o.Term
	x.counts[to][cause.Rule].Add(1)
	instance := change.Instance()
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.addWithinLimits(history, Transition{
		Service: instance.Service, ID: instance.ID, Index: o.Index, Time: o.ProposedAt.UnixNano(), From: from, To: to,
	}, cause, o.Instances)
}

// RecordRestore adds the differences between two states to the newest history.
func (x *Index) RecordRestore(history History, o Origin, before, next *catalog.State) History {
	old, restored := before.Txn(), next.Txn()
	o.Instances = next.Len()
	for service := range before.Services() {
		for i := range service.Instances() {
			history = x.Record(history, o, operation.Change{Old: i, New: restored.Instance(i.Service, i.ID)})
		}
	}
	for service := range next.Services() {
		for i := range service.Instances() {
			if old.Instance(i.Service, i.ID) == nil {
				history = x.Record(history, o, operation.Change{New: i})
			}
		}
	}
	return x.recordRestoredPolicies(history, o, before, next)
}

// Count returns how many transitions to a condition this node has recorded since its start.
func (x *Index) Count(to Condition, rule Rule) uint64 {
	return x.counts[to][rule].Load()
}

// OfInstance returns the transitions of an instance up to an index, the newest first.
// The instance may have been deregistered.
func (x *Index) OfInstance(history History, service, id string, upTo uint64) (transitions []*Transition) {
	numbers := x.newestFirst(service, id)
	for _, number := range numbers {
		// The state may be older than the numbers, or another one altogether after a snapshot was installed.
		t := history.At(number)
		if t != nil && t.Index <= upTo && t.Service == service && t.ID == id {
			transitions = append(transitions, t)
		}
	}
	return transitions
}

// Query selects transitions.
type Query struct {
	Service, ID  string    // empty for all
	Services     []string  // sorted; the service must be one of them, unless there are none
	Since, Until time.Time // zero for no limit
	After, UpTo  uint64    // the indexes of the log entries: after the first one, and up to the other
	Limit        int

	Visible func(service string) bool // false hides a service; nil hides none
}

func (q *Query) includes(service, id string) bool {
	if _, found := slices.BinarySearch(q.Services, service); !found && len(q.Services) > 0 {
		return false
	}
	return (q.Service == "" || q.Service == service) && (q.ID == "" || q.ID == id) && (q.Visible == nil || q.Visible(service))
}

// List is the result of a [Query].
type List struct {
	Transitions []*Transition // the newest first
	More        bool          // older transitions match too, but the limit is reached

	// CompleteSince is when the history begins, because older transitions were removed. This does not consider updates.
	// It is zero if the history reaches back to Since.
	CompleteSince time.Time
}

// Select returns transitions of all instances. The instances may have been deregistered.
func (x *Index) Select(history History, q Query) (list List) {
	if begin := x.historyBegin(history, &q); begin.After(q.Since) {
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

// historyBegin returns the time of the oldest transition before which others were removed that a query would include.
// It returns the zero time if there is none.
func (x *Index) historyBegin(history History, q *Query) (begin time.Time) {
	x.mu.Lock()
	defer x.mu.Unlock()
	var oldest []uint64
	if history.truncated() {
		oldest = append(oldest, x.oldest(history, kindCondition))
	}
	for key := range x.full {
		if q.includes(key.service, key.id) {
			oldest = append(oldest, x.lists.get(listOf(key.service, key.id, kindCondition))[0])
		}
	}
	for _, number := range oldest {
		if t := history.At(number); t != nil && time.Unix(0, t.Time).After(begin) {
			begin = time.Unix(0, t.Time)
		}
	}
	return begin
}

// newestFirst returns the numbers of an instance's transitions.
func (x *Index) newestFirst(service, id string) []uint64 {
	x.mu.Lock()
	defer x.mu.Unlock()
	numbers := slices.Concat(x.lists.get(listOf(service, id, kindCondition)), x.lists.get(listOf(service, id, kindUpdate)))
	slices.Sort(numbers)
	slices.Reverse(numbers)
	return numbers
}

// lists holds the numbers of the transitions of each instance and kind, the oldest first.
type lists struct {
	single  map[listKey]uint64 // Most lists have one number. This map is smaller, and the garbage collector does not read it.
	several map[listKey][]uint64
}

// listKey is the first half of a SHA-256, which needs less memory than the names of an instance.
type listKey [16]byte

func listOf(service, id string, k kind) listKey {
	b := append(append(make([]byte, 0, 256), byte(k)), service...)
	sum := sha256.Sum256(append(append(b, 0), id...))
	return listKey(sum[:])
}

func newLists() lists { return lists{map[listKey]uint64{}, map[listKey][]uint64{}} }

func (l lists) get(key listKey) []uint64 {
	if number, ok := l.single[key]; ok {
		return []uint64{number}
	}
	return l.several[key]
}

func (l lists) set(key listKey, numbers []uint64) {
	delete(l.single, key)
	delete(l.several, key)
	switch {
	case len(numbers) == 1:
		l.single[key] = numbers[0]
	case len(numbers) > 1:
		l.several[key] = numbers
	}
}
