package history

import "slices"

const (
	// MaxTransitions is how many transitions of all instances are kept, without updates.
	MaxTransitions = 100_000

	// MaxTransitionsPerInstance keeps an instance that changes all the time from displacing the history of the others.
	MaxTransitionsPerInstance = 100

	// MaxUpdates is how many updates of all instances are kept; see [Transition.IsUpdate]. They have limits of their own,
	// because some clients register again with new metadata every few seconds.
	MaxUpdates = 25_000

	// MaxUpdatesPerInstance is how many updates of one instance are kept.
	MaxUpdatesPerInstance = 10
)

// kind separates transitions with different limits.
type kind int

const (
	kindCondition kind = iota // the condition has changed
	kindUpdate                // see [Transition.IsUpdate]
	numKinds
)

func kindOf(t *Transition) kind {
	if t.IsUpdate() {
		return kindUpdate
	}
	return kindCondition
}

var historyLimits = [numKinds]struct{ perInstance, total int }{
	kindCondition: {MaxTransitionsPerInstance, MaxTransitions},
	kindUpdate:    {MaxUpdatesPerInstance, MaxUpdates},
}

// addWithinLimits adds a transition. If there are too many of its kind, it removes one of the same instance, or the
// oldest of all.
func (x *Index) addWithinLimits(history History, t Transition, cause Cause) History {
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
