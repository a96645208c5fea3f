package history

import (
	"slices"
	"time"
)

// OfInstance returns the transitions of an instance up to an index, the newest first.
// The instance may have been deregistered.
func (x *Index) OfInstance(history History, service, id string, upTo uint64) (transitions []*Transition) {
	numbers := x.newestFirst(service, id)
	for _, number := range numbers {
		// The history may be older than the numbers. After a snapshot was installed, the same
		// number may even belong to another instance.
		t := history.At(number)
		if t == nil || t.Index > upTo {
			continue
		}
		if t.Service == service && t.ID == id {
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
	After, UpTo  uint64    // selects the log entries with After < index <= UpTo
	Limit        int

	Visible func(service string) bool // false hides a service; nil hides none
}

func (q *Query) includes(service, id string) bool {
	if _, found := slices.BinarySearch(q.Services, service); !found && len(q.Services) > 0 {
		return false
	}
	if q.Service != "" && q.Service != service {
		return false
	}
	if q.ID != "" && q.ID != id {
		return false
	}
	return q.Visible == nil || q.Visible(service)
}

// includesTime reports whether a time is between Since and Until.
func (q *Query) includesTime(at time.Time) bool {
	if at.Before(q.Since) {
		return false
	}
	return q.Until.IsZero() || !at.After(q.Until)
}

// List is the result of a [Query].
type List struct {
	Transitions []*Transition // the newest first
	More        bool          // older transitions match too, but the limit is reached

	// CompleteSince is set if older transitions may have been removed: the list is complete only
	// from this time on. Removed updates do not count. It is zero if the history reaches back to
	// [Query.Since], and with [Query.After].
	CompleteSince time.Time
}

// Select returns transitions of all instances. The instances may have been deregistered.
func (x *Index) Select(history History, q Query) (list List) {
	if q.After == 0 {
		if begin := x.historyBegin(history, &q); begin.After(q.Since) {
			list.CompleteSince = begin
		}
	}
	for _, t := range history.Backward() {
		if t.Index <= q.After {
			return list
		}
		if t.Index > q.UpTo || !q.includes(t.Service, t.ID) {
			continue
		}
		if !q.includesTime(time.Unix(0, t.Time)) {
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

// historyBegin returns the time since which no transition was removed that the query could include.
// It returns the zero time if no limit can have removed such transitions.
func (x *Index) historyBegin(history History, q *Query) (begin time.Time) {
	x.mu.Lock()
	defer x.mu.Unlock()

	// Collect the oldest transition that each limit has left: the size limits, and the limits of
	// single instances.
	var oldest []uint64
	if history.truncated() {
		oldest = append(oldest, x.oldest(history, kindCondition))
	}
	for key := range x.full {
		if q.includes(key.service, key.id) {
			numbers := x.lists.get(listOf(key.service, key.id, kindCondition))
			if first, found := latestBurst(history, numbers); found {
				oldest = append(oldest, first)
			}
		}
	}
	oldest = append(oldest, x.oldestByService(history, kindRollout, rolloutID, q)...)
	oldest = append(oldest, x.oldestByService(history, kindIncident, incidentID, q)...)

	for _, number := range oldest {
		if t := history.At(number); t != nil && time.Unix(0, t.Time).After(begin) {
			begin = time.Unix(0, t.Time)
		}
	}
	return begin
}

// latestBurst returns the first of the latest transitions that have reached the limit of their
// instance.
func latestBurst(history History, numbers []uint64) (first uint64, found bool) {
	for n := len(numbers) - MaxTransitionsPerInstance; n >= 0; n-- {
		if isBurst(history, numbers[n:n+MaxTransitionsPerInstance]) {
			return numbers[n], true
		}
	}
	return 0, false
}

// oldestByService returns the oldest transitions that [Index.nextToRemove] may have left of a kind:
// the oldest of all, and those of the services that have the most. id is the ID of the kind's
// transitions.
func (x *Index) oldestByService(history History, k kind, id string, q *Query) (oldest []uint64) {
	const maxTransitionBytes = 4 << 10
	isFull := x.totals[k].bytes+maxTransitionBytes > sizeLimits[k].Bytes(0)
	if !isFull {
		return nil
	}
	oldest = append(oldest, x.oldest(history, k))

	longest := x.byService[k].longest()
	first := history.At(oldest[0])
	last := history.At(longest[len(longest)-1])
	if first == nil || last == nil {
		return oldest // The history of a reader is older than the numbers.
	}
	if time.Duration(last.Time-first.Time) > protectedAge {
		return oldest // There has always been an old transition to remove.
	}

	// A service that has just lost a transition has two fewer than one that has just gained one.
	nearlyTheMost := len(longest) - 2
	for service, numbers := range x.byService[k] {
		if len(numbers) >= nearlyTheMost && q.includes(service, id) {
			oldest = append(oldest, numbers[0])
		}
	}
	return oldest
}

// newestFirst returns the numbers of an instance's transitions.
func (x *Index) newestFirst(service, id string) []uint64 {
	x.mu.Lock()
	defer x.mu.Unlock()
	conditions := x.lists.get(listOf(service, id, kindCondition))
	updates := x.lists.get(listOf(service, id, kindUpdate))
	numbers := slices.Concat(conditions, updates)
	slices.Sort(numbers)
	slices.Reverse(numbers)
	return numbers
}
