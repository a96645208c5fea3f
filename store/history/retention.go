package history

import (
	"slices"

	"github.com/musterhq/muster/store/memlimit"
)

const (
	// MaxTransitionsPerInstance keeps an instance that changes all the time from displacing the history of the others.
	MaxTransitionsPerInstance = 100

	// MaxUpdatesPerInstance is how many updates of one instance are kept; see [Transition.isUpdate]. Updates have
	// limits of their own, because some clients register again with new metadata every few seconds.
	MaxUpdatesPerInstance = 10

	// transitionBytes is the memory of a transition without its strings, with a cause and an entry in the [Index] of
	// its own.
	transitionBytes = 384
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
	return (memlimit.Transitions.Bytes(memlimit.MaxInstances) + memlimit.Updates.Bytes(memlimit.MaxInstances)) / transitionBytes
}

// sizeOf estimates the memory of a transition; see package memlimit.
func sizeOf(t *Transition, c *Cause) int {
	size := transitionBytes + len(t.Service) + len(t.ID) + len(c.By.Address) + len(c.By.UserAgent) + len(c.By.Identity)
	size += len(c.Check) + len(c.Evidence)
	for _, node := range c.SeenBy {
		size += 16 + len(node)
	}
	for _, change := range c.Changes {
		size += 48 + len(change.Field) + len(change.Old) + len(change.New)
	}
	return size
}

// addWithinLimits adds a transition to the history of a registry with a number of instances. It removes the oldest
// transitions that exceed a size limit, and one of the same instance if that has too many.
func (x *Index) addWithinLimits(history History, t Transition, cause Cause, instances int) History {
	k := kindOf(&t)
	t.Truncated = history.truncated()
	x.totals[k].bytes += sizeOf(&t, &cause)
	for each := range numKinds { // Both size limits shrink with the registry.
		for x.totals[each].bytes > historyLimits[each].total.Bytes(instances) {
			oldest := x.oldest(history, each)
			if oldest+1 >= history.Next() {
				break // The newest transition must stay.
			}
			history = x.remove(history, oldest)
			t.Truncated = t.Truncated || each == kindCondition
		}
	}
	names := t.Service + t.ID // A copy, because the names may be parts of a whole registration.
	t.Service, t.ID = names[:len(t.Service)], names[len(t.Service):]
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

// mostRepeated returns the oldest update of those fields that changed most often. So a field that changes all the time
// does not displace the rest.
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
		if 2*count >= len(numbers) { // No other fields can have changed more often.
			return number
		}
		if count > most {
			oldest, most = number, count
		}
	}
	return oldest
}

func (x *Index) oldest(history History, k kind) uint64 {
	for number, t := range history.Since(x.totals[k].oldest) {
		if kindOf(t) == k {
			x.totals[k].oldest = number
			return number
		}
	}
	return history.Next()
}
