package history

import (
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/store/memlimit"
)

const (
	// MaxTransitionsPerInstance is how many changes of one instance's condition are kept of one
	// version, and of one burstPeriod. So an instance that changes all the time does not displace the
	// history of other instances, and one that keeps its ID does not lose its earlier releases.
	MaxTransitionsPerInstance = 100
	burstPeriod               = 24 * time.Hour

	// protectedAge is how long the rollouts and incidents of a service are kept while another
	// service has more of them.
	protectedAge = 15 * 24 * time.Hour

	// maxVersionBytes limits [Transition.Version].
	maxVersionBytes = 128

	// MaxUpdatesPerInstance is how many updates of one instance are kept. Updates have limits of
	// their own, because some clients register again with new metadata every few seconds.
	MaxUpdatesPerInstance = 10

	// transitionBytes estimates the memory of a transition without its strings. It assumes that the
	// transition has a cause and an entry in the [Index] of its own.
	transitionBytes = 416

	// The memory of an element of the lists in a [Cause], without the content of its strings.
	seenByBytes      = 16
	fieldChangeBytes = 48

	// The memory of an [Incident] and of one of its instances, likewise.
	incidentBytes         = 128
	incidentInstanceBytes = 16
)

// kind separates transitions with different limits.
type kind int

const (
	kindCondition kind = iota // the condition or the process of an instance has changed, or a policy
	kindUpdate                // something else of an instance has changed, such as its port
	kindRollout
	kindIncident
	numKinds
)

func kindOf(t *Transition, cause *Cause) kind {
	switch {
	case t.ID == rolloutID:
		return kindRollout
	case t.ID == incidentID:
		return kindIncident
	case t.ID == policyID, t.From != t.To, cause.HasChanged(ProcessField), cause.IsLostHeartbeat():
		return kindCondition
	default:
		return kindUpdate
	}
}

// isLimitedByService reports whether the services share the size limit of the kind fairly. The other
// kinds are too frequent for that search, and have a limit for each instance instead.
func (k kind) isLimitedByService() bool { return k == kindRollout || k == kindIncident }

var sizeLimits = [numKinds]memlimit.Records{
	kindCondition: memlimit.Transitions,
	kindUpdate:    memlimit.Updates,
	kindRollout:   memlimit.Rollouts,
	kindIncident:  memlimit.Incidents,
}

// maxRecords returns how many transitions can fit into the largest size limits.
func maxRecords() int {
	bytes := 0
	for _, limit := range sizeLimits {
		bytes += limit.Bytes(memlimit.MaxInstances)
	}
	return bytes / transitionBytes
}

// sizeOf estimates the memory of a transition; see package memlimit.
func sizeOf(t *Transition, c *Cause) int {
	size := transitionBytes + len(t.Service) + len(t.ID) + len(t.Version) + len(t.Address)
	size += len(c.By.Address) + len(c.By.UserAgent) + len(c.By.Identity)
	size += len(c.Check) + len(c.Evidence)
	for _, node := range c.SeenBy {
		size += seenByBytes + len(node)
	}
	for _, change := range c.Changes {
		size += fieldChangeBytes + len(change.Field) + len(change.Old) + len(change.New)
	}
	if i := c.Incident; i != nil {
		size += incidentBytes + len(i.Service) + len(i.Result) + len(i.Version)
		for _, id := range i.Instances {
			size += incidentInstanceBytes + len(id)
		}
	}
	return size
}

// addWithinLimits adds a transition to the history of a registry with a number of instances. It
// removes the transitions that exceed a size limit, and one transition of the same instance if the
// instance has too many.
func (x *Index) addWithinLimits(history History, t Transition, cause Cause, instances int) History {
	t.copyStrings()
	k := kindOf(&t, &cause)
	t.Truncated = history.truncated()
	x.totals[k].bytes += sizeOf(&t, &cause)

	// Check the size limits of all kinds, because they shrink with the registry.
	for each := range numKinds {
		for x.totals[each].bytes > sizeLimits[each].Bytes(instances) {
			number := x.nextToRemove(history, each, t.Time)
			if number+1 >= history.Next() {
				break // The newest transition must stay; see [History.Remove].
			}
			history = x.remove(history, number)
			t.Truncated = t.Truncated || each == kindCondition
		}
	}

	history = history.Add(&t, cause)
	numbers := x.add(&t, history.Next()-1)

	if k == kindUpdate && len(numbers) > MaxUpdatesPerInstance {
		return x.remove(history, mostRepeated(history, numbers))
	}
	if k == kindCondition && len(numbers) > MaxTransitionsPerInstance {
		latest := numbers[len(numbers)-MaxTransitionsPerInstance-1:]
		if isBurst(history, latest) {
			return x.remove(history, latest[0])
		}
	}
	return history
}

// copyStrings copies the strings with one allocation, because a substring would keep the whole
// registration in memory.
func (t *Transition) copyStrings() {
	if len(t.Version) > maxVersionBytes {
		t.Version = strings.ToValidUTF8(t.Version[:maxVersionBytes], "")
	}
	copied := t.Service + t.ID + t.Version + t.Address
	for _, field := range [...]*string{&t.Service, &t.ID, &t.Version, &t.Address} {
		length := len(*field)
		*field = copied[:length]
		copied = copied[length:]
	}
}

// isBurst reports whether a list of transitions lies within a burstPeriod, or has one version at both
// ends.
func isBurst(history History, numbers []uint64) bool {
	first := history.At(numbers[0])
	last := history.At(numbers[len(numbers)-1])
	if first == nil || last == nil {
		return false // The history of a reader is older than the numbers.
	}
	return first.Version == last.Version || time.Duration(last.Time-first.Time) < burstPeriod
}

// nextToRemove returns the number of the transition that makes room in a kind at a time, or the
// next number if the kind has none.
func (x *Index) nextToRemove(history History, k kind, now int64) uint64 {
	oldest := x.oldest(history, k)
	if !k.isLimitedByService() || oldest == history.Next() {
		return oldest
	}
	if age := time.Duration(now - history.At(oldest).Time); age > protectedAge {
		return oldest
	}
	return x.byService[k].longest()[0]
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
		if kindOf(t, t.Cause) == k {
			x.totals[k].oldest = number
			return number
		}
	}
	return history.Next()
}
