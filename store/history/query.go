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
