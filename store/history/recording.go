package history

import (
	"slices"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/store/catalog"
)

// Record adds a change to the newest history if it changes the condition of the instance, its
// process, its registration or the reason of its maintenance, or if the lease of an unhealthy
// instance expires.
func (x *Index) Record(history History, o Origin, change operation.Change) History {
	from := ConditionOf(change.Old)
	to := ConditionOf(change.New)
	if from == to && !change.Visible() {
		return history
	}
	cause := Explain(change)
	detailsChanged := cause.NewProcess || cause.Changes != nil || cause.Code == CauseMaintenance
	// An instance that already fails a check stays unhealthy when its lease expires. The expiry is
	// still recorded, because it is the only sign that the process has ended or is unreachable.
	fellSilent := from == ConditionUnhealthy && cause.IsLostHeartbeat()
	isWorthRecording := from != to || detailsChanged || fellSilent
	if !isWorthRecording {
		return history
	}

	instance := change.Instance()
	t := &Transition{
		Header:  o.header(instance.Service),
		ID:      instance.ID,
		Version: instance.Version(),
		Address: instance.Address,
		From:    from,
		To:      to,
	}
	t.copyStrings()

	x.mu.Lock()
	defer x.mu.Unlock()
	bringsVersion := from == ConditionAbsent || slices.ContainsFunc(cause.Changes, FieldChange.IsVersion)
	if cause.Code == CauseRegistered && bringsVersion {
		cause.NewVersion = x.known.isNewVersion(t)
	}
	t.Cause = cause.shared()
	if cause.Exit != nil {
		return x.addExit(history, t, o.Instances)
	}
	x.counts[to][cause.Code].Add(1)
	return x.addWithinLimits(history, t, o.Instances)
}

// RecordRestore adds a restore to the newest history, with the differences between the two states.
func (x *Index) RecordRestore(history History, o Origin, before, next *catalog.State) History {
	o.Instances = next.Len()
	history = x.record(history, o, &ClusterChange{Header: o.header(""), Action: ActionRestored})

	old := before.Txn()
	restored := next.Txn()
	var copyChanges []operation.Change
	record := func(change operation.Change) {
		history = x.Record(history, o, change)
		if copyDelta(change) != 0 {
			copyChanges = append(copyChanges, change)
		}
	}
	for service := range before.Services() {
		for i := range service.Instances() {
			record(operation.Change{Old: i, New: restored.Instance(i.Service, i.ID)})
		}
	}
	for service := range next.Services() {
		for i := range service.Instances() {
			if old.Instance(i.Service, i.ID) == nil {
				record(operation.Change{New: i})
			}
		}
	}
	history = x.RecordFailovers(history, o, slices.Values(copyChanges), restored.HealthyCopies)
	return x.recordRestoredPolicies(history, o, before, next)
}

// record takes the lock, and adds a record to the newest history.
func (x *Index) record(history History, o Origin, r Record) History {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.addWithinLimits(history, r, o.Instances)
}

// Count returns how many transitions to a condition this node has recorded since its start.
func (x *Index) Count(to Condition, code CauseCode) uint64 {
	return x.counts[to][code].Load()
}
