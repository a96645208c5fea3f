package history

import (
	"slices"
	"time"

	"github.com/musterhq/muster/store/memlimit"
)

const (
	// MaxTransitionsPerInstance is how many condition changes of one instance are kept, so that a
	// flapping instance does not displace the history of others. The limit applies only to changes
	// with the same version or within one burstPeriod. Otherwise, an instance that keeps its ID
	// across deploys would lose the records of its earlier releases.
	MaxTransitionsPerInstance = 100
	burstPeriod               = 24 * time.Hour

	// protectedAge is how long the rollouts, incidents and failovers of a quiet service are safe
	// from being displaced by those of a busier one; see [Index.nextToRemove].
	protectedAge = 15 * 24 * time.Hour

	// MaxVersionBytes limits [Transition.Version].
	MaxVersionBytes = 128

	// MaxUpdatesPerInstance is how many updates of one instance are kept. Updates have limits of
	// their own, because some clients register again with new metadata every few seconds.
	MaxUpdatesPerInstance = 10

	// maxFailedStartsPerInstance limits a crash loop whose exits differ; see [Exit].
	maxFailedStartsPerInstance = 10
)

// These constants estimate memory in bytes, without the content of strings; see package memlimit.
// Those of the records include their slot in the history and an entry in the [Index] of their own.
const (
	transitionBytes     = 320
	policyChangeBytes   = 224
	rolloutChangeBytes  = 448
	incidentChangeBytes = 288
	failoverBytes       = 224
	clusterChangeBytes  = 160

	// The parts that a record refers to.
	clientBytes      = 80
	causeBytes       = 144
	exitBytes        = 48
	fieldChangeBytes = 112
	stringBytes      = 16 // of an element in a list
)

// budget separates records with different size limits, so that a flood of one kind can't push out
// the others.
type budget int

const (
	budgetConditions   budget = iota // the condition, the process or the policy has changed
	budgetUpdates                    // something else of an instance has changed, such as its port
	budgetFailedStarts               // of processes that were never registered
	budgetRollouts
	budgetIncidents
	budgetFailovers
	budgetCluster
	numBudgets
)

// isLimitedByService reports whether a full budget takes its room from the service with the most
// records. Finding that service is too slow for the frequent records of the other budgets, which
// have a limit for each instance instead.
func (b budget) isLimitedByService() bool { return b >= budgetRollouts }

var sizeLimits = [numBudgets]memlimit.Records{
	budgetConditions:   memlimit.Transitions,
	budgetUpdates:      memlimit.Updates,
	budgetFailedStarts: memlimit.FailedStarts,
	budgetRollouts:     memlimit.Rollouts,
	budgetIncidents:    memlimit.Incidents,
	budgetFailovers:    memlimit.Failovers,
	budgetCluster:      memlimit.ClusterChanges,
}

// maxRecords returns how many of the smallest records fit into the largest size limits.
func maxRecords() int {
	bytes := 0
	for _, limit := range sizeLimits {
		bytes += limit.Bytes(memlimit.MaxInstances)
	}
	return bytes / clusterChangeBytes
}

// sizeOf estimates the memory of a record, as if it shared nothing with its neighbors.
func sizeOf(r Record) int {
	size := r.size() + len(r.Head().Service)
	if by := r.Head().By; by != nil {
		size += clientBytes + len(by.Address) + len(by.UserAgent) + len(by.Name) + len(by.TokenID)
	}
	return size
}

func sizeOfStrings(list []string) (size int) {
	for _, text := range list {
		size += stringBytes + len(text)
	}
	return size
}

// addWithinLimits adds a record to the history, and removes the records that then exceed a limit.
// The size limits depend on the number of instances in the registry. The caller must hold x.mu.
func (x *Index) addWithinLimits(history History, r Record, instances int) History {
	head := r.Head()
	head.Truncated = history.truncated()
	b := r.budget()
	x.totals[b].bytes += sizeOf(r)

	// Check all size limits, because they shrink with the registry. This happens before the record
	// is added, because its Truncated flag is part of its hash.
	for each := range numBudgets {
		for x.totals[each].bytes > sizeLimits[each].Bytes(instances) {
			number := x.nextToRemove(history, each, head.Time)
			if number+1 >= history.Next() {
				break // The newest record must stay; see [History.Remove].
			}
			history = x.remove(history, number)
			head.Truncated = head.Truncated || each == budgetConditions
		}
	}

	history = history.Add(r)
	numbers := x.add(r, history.Next()-1)
	return x.enforceInstanceLimit(history, b, numbers)
}

// enforceInstanceLimit removes one of the records that an instance has in a budget, if there are
// too many. One is enough, because it is called for each new record.
func (x *Index) enforceInstanceLimit(history History, b budget, numbers []uint64) History {
	switch {
	case b == budgetUpdates && len(numbers) > MaxUpdatesPerInstance:
		return x.remove(history, mostRepeated(history, numbers))
	case b == budgetFailedStarts && len(numbers) > maxFailedStartsPerInstance:
		return x.remove(history, numbers[0])
	case b == budgetConditions && len(numbers) > MaxTransitionsPerInstance:
		latest := numbers[len(numbers)-MaxTransitionsPerInstance-1:]
		if isBurst(history, latest) {
			return x.remove(history, latest[0])
		}
	}
	return history
}

// isBurst reports whether consecutive records of an instance are subject to
// [MaxTransitionsPerInstance]: the first and the last have the same version, or are less than
// burstPeriod apart. The records of a policy have no version, so they always form a burst.
func isBurst(history History, numbers []uint64) bool {
	first := history.At(numbers[0])
	last := history.At(numbers[len(numbers)-1])
	if first == nil || last == nil {
		return false // The reader's history is older than the index.
	}
	return versionOf(first) == versionOf(last) || time.Duration(last.Head().Time-first.Head().Time) < burstPeriod
}

func versionOf(r Record) string {
	if t, ok := r.(*Transition); ok {
		return t.Version
	}
	return ""
}

// nextToRemove returns the number of the record to remove from a full budget, or history.Next() if
// the budget has no records. That is normally its oldest record. But if the budget is limited by
// service and that record is within protectedAge, the service with the most records loses its
// oldest one instead.
func (x *Index) nextToRemove(history History, b budget, now int64) uint64 {
	oldest := x.oldest(history, b)
	// [Index.oldest] can't cache its own result, because readers call it with older histories.
	x.totals[b].oldest = oldest
	if !b.isLimitedByService() || oldest == history.Next() {
		return oldest
	}
	if age := time.Duration(now - history.At(oldest).Head().Time); age > protectedAge {
		return oldest
	}
	return x.byService[b].longest()[0]
}

// mostRepeated groups the updates of an instance by the fields that they change, and returns the
// oldest update of the largest group. So a field that changes all the time does not displace the
// updates of other fields.
func mostRepeated(history History, numbers []uint64) (oldest uint64) {
	changes := make([][]FieldChange, len(numbers))
	for n, number := range numbers {
		changes[n] = transitionAt(history, number).Cause.Changes
	}

	sameField := func(a, b FieldChange) bool {
		// All tags count as one field, because a tag that changes its value also changes its key.
		return a.Field == b.Field && (a.Key == b.Key || a.Field == FieldTags)
	}
	most := 0
	for n, number := range numbers {
		count := 0
		for _, other := range changes {
			if slices.EqualFunc(changes[n], other, sameField) {
				count++
			}
		}
		remaining := len(numbers) - count
		if count >= remaining { // No other group can be larger.
			return number
		}
		if count > most {
			oldest = number
			most = count
		}
	}
	return oldest
}

// oldest returns the number of the oldest record of a budget, or the next number if there is none.
func (x *Index) oldest(history History, b budget) uint64 {
	for number, r := range history.Since(x.totals[b].oldest) {
		if r.budget() == b {
			return number
		}
	}
	return history.Next()
}
