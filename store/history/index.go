package history

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/internal/operation"
	"github.com/musterhq/muster/store/catalog"
)

// Index finds the transitions of an instance in the newest [History], and those that must be removed. Readers
// may not see that history yet. Call Reset first. One goroutine may record while any number of others query.
type Index struct {
	counts [NumConditions][NumRules]atomic.Uint64

	mu        sync.Mutex
	instances map[instanceKey]*instanceHistory
	full      map[instanceKey]*instanceHistory // with MaxTransitionsPerInstance, so that older ones may have been removed
	totals    [numKinds]struct {
		count  int
		oldest uint64 // no transition of the kind has a lower number
	}
}

type instanceKey struct{ service, id string }

// instanceHistory has the numbers of an instance's transitions, the oldest first. There is at least one. The transitions
// share the strings in the key.
type instanceHistory struct {
	key     instanceKey
	numbers [numKinds][]uint64
}

// Reset makes a history the newest one.
func (x *Index) Reset(history History) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.instances, x.full = map[instanceKey]*instanceHistory{}, map[instanceKey]*instanceHistory{}
	clear(x.totals[:])
	for number, t := range history.Since(0) {
		x.add(x.instance(t.Service, t.ID), kindOf(t), number)
	}
}

func (x *Index) instance(service, id string) *instanceHistory {
	of := x.instances[instanceKey{service, id}]
	if of == nil {
		// The names may be parts of a whole registration.
		of = &instanceHistory{key: instanceKey{strings.Clone(service), strings.Clone(id)}}
		x.instances[of.key] = of
	}
	return of
}

func (x *Index) add(of *instanceHistory, k kind, number uint64) {
	of.numbers[k] = append(of.numbers[k], number)
	x.totals[k].count++
	if k == kindCondition && len(of.numbers[k]) == MaxTransitionsPerInstance {
		x.full[of.key] = of
	}
}

func (x *Index) remove(history History, number uint64) History {
	t := history.At(number)
	k, of := kindOf(t), x.instances[instanceKey{t.Service, t.ID}]
	n, _ := slices.BinarySearch(of.numbers[k], number)
	of.numbers[k] = slices.Delete(of.numbers[k], n, n+1)
	x.totals[k].count--
	if k == kindCondition && len(of.numbers[k]) < MaxTransitionsPerInstance {
		delete(x.full, of.key)
	}
	if len(of.numbers[kindCondition])+len(of.numbers[kindUpdate]) == 0 {
		delete(x.instances, of.key)
	}
	return history.Remove(number)
}

// Origin is the log entry and the client from which a change came.
type Origin struct {
	Index, Term uint64
	ProposedAt  time.Time
	By          codec.Client
}

// Record adds a change to the newest history if it changes the condition of the instance, its registration or the reason
// of its maintenance.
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
	}, cause)
}

// RecordRestore adds the differences between two states to the newest history.
func (x *Index) RecordRestore(history History, o Origin, before, next *catalog.State) History {
	old, restored := before.Txn(), next.Txn()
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
	return history
}

// Count returns how many transitions to a condition this node has recorded since its start.
func (x *Index) Count(to Condition, rule Rule) uint64 {
	return x.counts[to][rule].Load()
}
