package history

import (
	"time"

	"github.com/musterhq/muster/registry/operation"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/codec"
)

// Origin is the log entry and the client from which a change came.
type Origin struct {
	Index, Term uint64
	ProposedAt  time.Time
	By          codec.Client
	Instances   int // in the registry after the change, for the size limits
}

// Record adds a change to the newest history if it changes the condition of the instance, its
// registration or the reason of its maintenance, or if the lease of an unhealthy instance expires.
func (x *Index) Record(history History, o Origin, change operation.Change) History {
	from := ConditionOf(change.Old)
	to := ConditionOf(change.New)
	if from == to && !change.Visible() {
		return history
	}
	cause := Explain(change)
	// The details are the registration, and the reason of the maintenance.
	detailsChanged := cause.Changes != nil || cause.Rule == RuleMaintenance
	// If a check has failed first, only the lease tells that the process is gone.
	confirmsCrash := from == ConditionUnhealthy && cause.IsLostHeartbeat()
	isWorthRecording := from != to || detailsChanged || confirmsCrash
	if !isWorthRecording {
		return history
	}

	cause.By = o.By
	cause.Term = o.Term
	x.counts[to][cause.Rule].Add(1)
	instance := change.Instance()
	t := Transition{
		Service: instance.Service,
		ID:      instance.ID,
		Version: instance.Version(),
		Address: instance.Address,
		Index:   o.Index,
		Time:    o.ProposedAt.UnixNano(),
		From:    from,
		To:      to,
	}

	x.mu.Lock()
	defer x.mu.Unlock()
	return x.addWithinLimits(history, t, cause, o.Instances)
}

// RecordRestore adds the differences between two states to the newest history.
func (x *Index) RecordRestore(history History, o Origin, before, next *catalog.State) History {
	old := before.Txn()
	restored := next.Txn()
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
