package incident

import (
	"math"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/store/history"
)

const (
	// minDuration is how long the calls must have been failing before an incident is recorded.
	minDuration = 30 * time.Second

	// minFailedCalls keeps two stray failures of a quiet service from making an incident.
	minFailedCalls = 5

	// minRecovery is how long the service must have been healthy before an incident ends.
	minRecovery = time.Minute

	// maxSilence ends an incident without calls. It is longer than minRecovery, because missing
	// reports do not show that a service works.
	maxSilence = callreport.Window
)

// periods are the times that depend on how often clients report.
type periods struct {
	window   time.Duration // over which the failure rate is computed, as on the dashboard
	recovery time.Duration // at least minRecovery
}

// counts is a number of calls, and the part of them that has failed.
type counts struct{ calls, failed uint64 }

func (c counts) plus(other counts) counts {
	return counts{calls: c.calls + other.calls, failed: c.failed + other.failed}
}

func (c counts) areFailing() bool {
	return c.calls > 0 && api.IsFailing(float64(c.failed)/float64(c.calls))
}

// reading has the calls to one service that were reported since the previous reading.
type reading struct {
	counts
	at time.Time
}

// tracker follows the calls to one service.
type tracker struct {
	recent   []reading         // those with calls within the window, the oldest first
	outage   *outage           // nil while the service is healthy
	recorded *history.Incident // the latest record of the service in the history; can be nil
}

// outage is a series of failing readings without a recovery in between.
// It becomes an incident if it lasts.
type outage struct {
	begin, end  time.Time // of the first and of the last failing reading
	during      counts    // the calls from begin to end
	first, last counts    // the parts of during from the readings at begin and at end
	afterwards  counts    // the calls since end
	incomplete  bool      // this node has not seen its beginning

	// silent is the time from end until the next call, and healthy is the time since that call.
	// Both advance with each reading instead of the clock, so a paused node does not see a
	// recovery.
	silent, healthy time.Duration
}

// update adds a reading, and reports whether it is failing. It also takes over the latest record of
// the service, which another node may have written.
func (t *tracker) update(r reading, latest *history.Incident, window time.Duration) (failing bool) {
	isNewRecord := latest != nil && !isSameRecord(latest, t.recorded)
	hasJustBegun := isNewRecord && latest.IsOpen()
	hasJustEnded := isNewRecord && latest.Ended
	t.recorded = latest

	if hasJustEnded {
		t.outage = nil // The reading may begin the next one.
	}

	failing = t.add(r, window)

	if hasJustBegun && !t.hasSeenBeginning(latest) {
		// The record replaces the readings so far, because both may have the same calls.
		t.outage = &outage{
			begin:      time.Unix(0, latest.Begin),
			end:        time.Unix(0, latest.End),
			during:     counts{calls: latest.Calls, failed: latest.FailedCalls},
			incomplete: true,
		}
	}
	return failing
}

// hasSeenBeginning reports whether this node has seen about as much of an incident as the leader
// that has recorded it. It compares durations, because the clocks of the nodes may differ.
func (t *tracker) hasSeenBeginning(incident *history.Incident) bool {
	const tolerance = 3 * readInterval
	return t.outage != nil && t.outage.duration()+tolerance >= time.Duration(incident.End-incident.Begin)
}

func isSameRecord(a, b *history.Incident) bool {
	if a == nil || b == nil {
		return false
	}
	return a.Begin == b.Begin && a.Ended == b.Ended
}

// add adds a reading, which may have no calls, and reports whether it is failing. Both the window
// and the reading itself must fail: the window alone would go on failing for a minute after the
// last failure, and the reading alone has too few calls.
func (t *tracker) add(r reading, window time.Duration) (failing bool) {
	t.recent = slices.DeleteFunc(t.recent, func(old reading) bool { return r.at.Sub(old.at) >= window })
	if r.calls == 0 {
		return false
	}
	t.recent = append(t.recent, r)

	failing = r.areFailing() && sumOf(t.recent).areFailing()
	switch {
	case failing && t.outage == nil:
		t.outage = newOutage(t.recent)
	case failing:
		t.outage.extend(r)
	case t.outage != nil:
		t.outage.afterwards = t.outage.afterwards.plus(r.counts)
	}
	return failing
}

func sumOf(readings []reading) (sum counts) {
	for _, r := range readings {
		sum = sum.plus(r.counts)
	}
	return sum
}

// newOutage begins with the failing readings at the end of a list. There are several if the share
// of failures is so low that the window has taken a while to fail.
func newOutage(recent []reading) *outage {
	first := len(recent) - 1
	for first > 0 && recent[first-1].areFailing() {
		first--
	}
	r := recent[first]
	o := &outage{begin: r.at, end: r.at, during: r.counts, first: r.counts}
	for _, r := range recent[first+1:] {
		o.extend(r)
	}
	return o
}

// calls estimates the number of calls between the first failure and the last.
//
// The first and the last reading include successful calls from before and after the outage, which
// would make a total outage look like a partial one. So these two readings are assumed to have the
// failure rate of the readings in between, provided that those contain most of the failures.
func (o *outage) calls() uint64 {
	edges := o.first.plus(o.last)
	inner := counts{calls: o.during.calls - edges.calls, failed: o.during.failed - edges.failed}
	if inner.failed <= edges.failed {
		return o.during.calls
	}
	callsPerFailure := float64(inner.calls) / float64(inner.failed)
	atEdges := uint64(math.Round(float64(edges.failed) * callsPerFailure))
	return inner.calls + min(atEdges, edges.calls)
}

func (o *outage) duration() time.Duration { return o.end.Sub(o.begin) }

func (o *outage) extend(r reading) {
	o.end = r.at
	o.last = r.counts
	o.during = o.during.plus(o.afterwards).plus(r.counts)
	o.afterwards = counts{}
	o.silent = 0
	o.healthy = 0
}

// countRecovery counts a reading that was not failing towards the end of the outage.
func (t *tracker) countRecovery(recovery time.Duration) {
	o := t.outage
	if o == nil {
		return
	}
	if o.afterwards.calls > 0 {
		o.healthy += readInterval
	} else {
		o.silent += readInterval
	}
	if o.isOver(recovery) && !t.recorded.IsOpen() {
		t.outage = nil
	}
}

func (o *outage) isOver(recovery time.Duration) bool {
	return o.healthy >= recovery || o.silent >= maxSilence
}

// lastFailure returns the time of the latest reading with a failed call within the window.
func (t *tracker) lastFailure() (at time.Time) {
	for _, r := range t.recent {
		if r.failed > 0 {
			at = r.at
		}
	}
	return at
}

func (t *tracker) isIdle() bool { return t.outage == nil && len(t.recent) == 0 }

// nextRecord returns what the history lacks, or nil. The record of a beginning has no causes yet.
func (t *tracker) nextRecord(service string, recovery time.Duration) *history.Incident {
	o := t.outage
	if o == nil {
		return nil
	}
	if t.recorded.IsOpen() {
		if !o.isOver(recovery) {
			return nil
		}
		return o.endOf(*t.recorded)
	}

	hasLasted := o.duration() >= minDuration
	if !hasLasted || o.during.failed < minFailedCalls {
		return nil
	}
	return &history.Incident{
		Service:     service,
		Begin:       o.begin.UnixNano(),
		End:         o.end.UnixNano(),
		Calls:       o.calls(),
		FailedCalls: o.during.failed,
	}
}

// endOf completes the record of an incident's beginning. No figure shrinks, although that record
// may come from a leader with another clock and other readings.
func (o *outage) endOf(incident history.Incident) *history.Incident {
	incident.Ended = true
	incident.End = max(incident.End, incident.Begin+o.duration().Nanoseconds())
	incident.Calls = max(incident.Calls, o.calls())
	incident.FailedCalls = max(incident.FailedCalls, o.during.failed)
	incident.Incomplete = o.incomplete
	incident.CallsStopped = o.afterwards.calls == 0
	return &incident
}
