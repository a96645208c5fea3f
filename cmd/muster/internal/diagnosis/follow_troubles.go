package diagnosis

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
)

const (
	// shortHold is how long a state must last before it is reported. Together with the default TTL
	// or check interval, it leaves a lost machine unreported for less than a minute.
	shortHold = 15 * time.Second

	// longHold replaces shortHold for the states that an orderly restart or a reboot goes through.
	longHold = 3 * time.Minute

	// A change that would be due within joinWindow is reported with a similar one that is due. The
	// leases and checks of a lost machine do not all fail at the same moment.
	joinWindow = 10 * time.Second

	// Each time that a subject gets worse within flapMemory of an improvement, its next improvement
	// must last flapFactor times as long, up to maxFlapHold.
	flapMemory  = time.Hour
	flapFactor  = 4
	maxFlapHold = 30 * time.Minute
)

// observer reads the present states of some subjects: all that are in trouble, and those among the
// tracked ones that it knows to be fine. The state of every other subject is unknown. It may return
// some states along with an error.
type observer struct {
	topic   string
	observe func(ctx context.Context, tracked []subject) (map[subject]state, error)
}

// subject is something that can be in trouble.
type subject struct{ noun, service, id string }

// The values of subject.noun.
const (
	nounNode     = "node"     // id is its Raft ID
	nounService  = "service"  // id is empty
	nounInstance = "instance" // has a service and an id
	nounObserver = "observer" // id is its topic
)

// severity orders the states of a subject. Only a change of the severity is reported.
type severity int

const (
	unknown   severity = iota // never changes what was reported
	forgotten                 // the nodes no longer know the subject, which does not resolve its trouble
	fine
	minor // only worth reporting as an improvement
	impaired
	failed
)

// state is what an observer sees of a subject.
type state struct {
	severity  severity
	isPatient bool      // it must last for longHold
	since     time.Time // when the trouble began, if the node knows that

	kind    api.HistoryKind
	message string // for a line about this subject alone

	// These fields are for a line about several subjects, as in "7 services are down: a, b, ...".
	// Subjects without a predicate always get their own lines.
	predicate string
	address   string // of an instance
}

// change is a state that has lasted long enough to be reported.
type change struct {
	subject
	state

	began time.Time // of the trouble
	seen  time.Time // when the state was first observed
}

// trouble is a subject that is not fine, or was not fine when it was last reported.
type trouble struct {
	reported severity
	kind     api.HistoryKind // of the reported state
	began    time.Time

	// These fields describe a state that differs from the reported one, and are otherwise zero.
	pending     state
	pendingFrom time.Time
	worseFrom   time.Time // since when all states were worse than the reported one
}

// flapping is the memory of a subject's latest improvement.
type flapping struct {
	improvedAt time.Time
	hold       time.Duration // that its next improvement needs
}

// troubles compares the observed states with the reported ones.
type troubles struct {
	current  map[subject]*trouble
	flapping map[subject]flapping
}

func newTroubles() *troubles {
	return &troubles{current: map[subject]*trouble{}, flapping: map[subject]flapping{}}
}

func (ts *troubles) subjects() []subject { return slices.Collect(maps.Keys(ts.current)) }

// update takes the states of one poll, and returns the changes to report, in no particular order.
func (ts *troubles) update(states map[subject]state) (changes []change) {
	now := time.Now()
	for s, observed := range states {
		if ts.current[s] == nil && observed.severity > minor {
			ts.current[s] = &trouble{reported: fine, began: now}
		}
	}

	left := map[subject]time.Duration{} // until the pending state is due
	isDue := map[lineKey]bool{}
	for s, t := range ts.current {
		t.observe(states[s], now)
		isOver := t.reported == fine && t.pending.severity == unknown
		switch {
		case isOver, states[s].severity == forgotten:
			delete(ts.current, s)
		case t.pending.severity != unknown:
			left[s] = t.dueAt(ts.flapping[s].hold).Sub(now)
			if left[s] <= 0 {
				isDue[lineOf(s, t.pending)] = true
			}
		}
	}

	for s, wait := range left {
		if wait <= joinWindow && isDue[lineOf(s, ts.current[s].pending)] {
			changes = append(changes, ts.report(s, now))
		}
	}
	maps.DeleteFunc(ts.flapping, func(s subject, f flapping) bool {
		return ts.current[s] == nil && now.Sub(f.improvedAt) > flapMemory
	})
	return changes
}

// report makes the pending state of a subject its reported one.
func (ts *troubles) report(s subject, now time.Time) change {
	t := ts.current[s]
	if t.reported == fine && !t.pending.since.IsZero() {
		t.began = t.pending.since
	}
	c := change{subject: s, state: t.pending, began: t.began, seen: t.pendingFrom}
	if c.severity < t.reported {
		hold := flapFactor * max(ts.flapping[s].hold, shortHold)
		ts.flapping[s] = flapping{improvedAt: now, hold: min(hold, maxFlapHold)}
	}
	reportedKind := t.kind
	*t = trouble{reported: c.severity, kind: c.kind, began: t.began}
	if c.severity == fine {
		c.kind = reportedKind // A script can then match the end of a trouble with its beginning.
		delete(ts.current, s)
	}
	return c
}

func (t *trouble) observe(s state, now time.Time) {
	isUnreported := s.severity == minor && t.reported == fine
	isNoNews := s.severity == unknown || s.severity == t.reported
	if isNoNews || isUnreported {
		*t = trouble{reported: t.reported, kind: t.kind, began: t.began}
		return
	}
	if s.severity != t.pending.severity || s.isPatient != t.pending.isPatient {
		t.pendingFrom = now
	}
	t.pending = s
	switch {
	case s.severity < t.reported:
		t.worseFrom = time.Time{}
	case t.worseFrom.IsZero():
		t.worseFrom = now
	}
}

// dueAt returns when the pending state has lasted long enough.
func (t *trouble) dueAt(flapHold time.Duration) time.Time {
	hold := shortHold
	if t.pending.isPatient {
		hold = longHold
	}
	if t.pending.severity < t.reported {
		return t.pendingFrom.Add(max(hold, flapHold))
	}
	// The second time applies if bad states alternate, for example because the nodes disagree.
	return slices.MinFunc([]time.Time{t.pendingFrom.Add(hold), t.worseFrom.Add(longHold)}, time.Time.Compare)
}
