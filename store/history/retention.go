package history

import (
	"slices"

	"github.com/musterhq/muster/store/memlimit"
)

const (
	// MaxTransitionsPerInstance keeps an instance that changes all the time from displacing the
	// history of other instances.
	MaxTransitionsPerInstance = 100

	// MaxUpdatesPerInstance is how many updates of one instance are kept; see
	// [Transition.isUpdate]. Updates have limits of their own, because some clients register again
	// with new metadata every few seconds.
	MaxUpdatesPerInstance = 10

	// transitionBytes estimates the memory of a transition without its strings. It assumes that the
	// transition has a cause and an entry in the [Index] of its own.
	transitionBytes = 384

	// The memory of an element of the lists in a [Cause], without the content of its strings.
	seenByBytes      = 16
	fieldChangeBytes = 48
)

// kind separates transitions with different limits.
type kind int

const (
	kindCondition kind = iota // the condition has changed
	kindUpdate                // see [Transition.isUpdate]
	numKinds
)

func kindOf(t *Transition) kind {
	if t.isUpdate() {
		return kindUpdate
	}
	return kindCondition
}

var historyLimits = [numKinds]struct {
	perInstance int
	total       memlimit.Records
}{
	kindCondition: {MaxTransitionsPerInstance, memlimit.Transitions},
	kindUpdate:    {MaxUpdatesPerInstance, memlimit.Updates},
}

// maxRecords returns how many transitions can fit into the largest size limits.
func maxRecords() int {
	conditions := memlimit.Transitions.Bytes(memlimit.MaxInstances)
	updates := memlimit.Updates.Bytes(memlimit.MaxInstances)
	return (conditions + updates) / transitionBytes
}

// sizeOf estimates the memory of a transition; see package memlimit.
func sizeOf(t *Transition, c *Cause) int {
	size := transitionBytes + len(t.Service) + len(t.ID)
	size += len(c.By.Address) + len(c.By.UserAgent) + len(c.By.Identity)
	size += len(c.Check) + len(c.Evidence)
	for _, node := range c.SeenBy {
		size += seenByBytes + len(node)
	}
	for _, change := range c.Changes {
		size += fieldChangeBytes + len(change.Field) + len(change.Old) + len(change.New)
	}
	return size
}

// addWithinLimits adds a transition to the history of a registry with a number of instances. It
// removes the oldest transitions that exceed a size limit, and one transition of the same instance
// if the instance has too many.
func (x *Index) addWithinLimits(history History, t Transition, cause Cause, instances int) History {
	k := kindOf(&t)
	t.Truncated = history.truncated()
	x.totals[k].bytes += sizeOf(&t, &cause)

	// Check the size limits of both kinds, because both shrink with the registry.
	for each := range numKinds {
		for x.totals[each].bytes > historyLimits[each].total.Bytes(instances) {
			oldest := x.oldest(history, each)
			if oldest+1 >= history.Next() {
				break // The newest transition must stay; see [History.Remove].
			}
			history = x.remove(history, oldest)
			t.Truncated = t.Truncated || each == kindCondition
		}
	}

	// Copy both names with one allocation, because a substring would keep the whole registration in
	// memory.
	names := t.Service + t.ID
	serviceLen := len(t.Service)
	t.Service = names[:serviceLen]
	t.ID = names[serviceLen:]
	numbers := x.add(&t, history.Next())
	history = history.Add(&t, cause)

	if len(numbers) <= historyLimits[k].perInstance {
		return history
	}
	if k == kindUpdate {
		return x.remove(history, mostRepeated(history, numbers))
	}
	return x.remove(history, numbers[0])
}

// mostRepeated groups the updates of an instance by the fields that they change, and returns the
// oldest update of the largest group. So a field that changes all the time does not displace the
// updates of other fields.
func mostRepeated(history History, numbers []uint64) (oldest uint64) {
	changes := make([][]FieldChange, len(numbers))
	for n, number := range numbers {
		changes[n] = history.At(number).Cause.Changes
	}

	sameField := func(a, b FieldChange) bool { return a.Field == b.Field }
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

// oldest returns the number of the oldest transition of a kind, or the next number if there is
// none.
func (x *Index) oldest(history History, k kind) uint64 {
	for number, t := range history.Since(x.totals[k].oldest) {
		if kindOf(t) == k {
			x.totals[k].oldest = number
			return number
		}
	}
	return history.Next()
}
