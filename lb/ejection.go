package lb

import (
	"cmp"
	"time"
)

// Ejection configures outlier detection. The zero value of each field selects its default.
type Ejection struct {
	// ConsecutiveFailures is the number of consecutive failures after which an instance is ejected.
	// The default is 5; a negative value disables ejection.
	//
	// Ejection does not help when the whole service is failing. An instance is therefore not
	// ejected if at least half of the calls to its peers failed in the last 20 seconds.
	ConsecutiveFailures int

	// Time and Interval control how long an ejection lasts. They default to 30 seconds and
	// 10 seconds, respectively.
	//
	// The duration is Time multiplied by the number of times that the instance has been ejected. It
	// is capped at 5 minutes or Time, whichever is longer. Once the instance is back in rotation,
	// the multiplier drops by one every Interval.
	Time, Interval time.Duration

	// MaxShare is the maximum fraction of healthy instances that can be ejected at once. The
	// default is 0.1. The limit always allows at least one ejection, but the last remaining
	// instance is never ejected.
	MaxShare float64
}

// maxEjectionTime limits how far repeated ejections grow.
const maxEjectionTime = 5 * time.Minute

// comparisonWindow is the time span in which the other instances must have worked.
const comparisonWindow = 20 * time.Second

func (e Ejection) withDefaults() Ejection {
	e.ConsecutiveFailures = cmp.Or(e.ConsecutiveFailures, 5)
	e.Interval = cmp.Or(e.Interval, 10*time.Second)
	e.Time = cmp.Or(e.Time, 30*time.Second)
	e.MaxShare = cmp.Or(e.MaxShare, 0.1)
	return e
}

// ejectedEndpoints returns the healthy endpoints that are ejected. The caller must hold s.mu.
func (s *serviceState) ejectedEndpoints() []*endpoint {
	return s.healthy.where(criterion{name: "ejected"}, func(m *member) bool { return m.ejected }).endpoints
}

// updateEjections begins and ends ejections. The caller must hold s.mu.
func (s *serviceState) updateEjections(now time.Duration) {
	for _, e := range s.ejectedEndpoints() {
		if now >= e.ejectedUntil {
			s.endEjection(e)
		}
	}
	s.relist()
	if s.mayEject.Swap(false) {
		s.ejectOutliers(now)
		s.relist()
	}
}

// isFailing reports whether an endpoint has failed often enough for an ejection.
func (e *endpoint) isFailing() bool {
	limit := e.service.options.ejection.ConsecutiveFailures
	return limit > 0 && e.measured().consecutiveFailures >= limit
}

// ejectOutliers reads the measurements of all healthy endpoints, and ejects those that fail alone.
func (s *serviceState) ejectOutliers(now time.Duration) {
	var calls, failures int // of the endpoints that are not ejected
	var failing []*endpoint
	for _, e := range s.healthy.endpoints {
		if e.ejected {
			continue
		}
		m := e.measured()
		calls, failures = calls+m.calls.Sum(now), failures+m.failures.Sum(now)
		if e.isFailing() {
			failing = append(failing, e)
		}
	}
	healthy, ejected := len(s.healthy.endpoints), len(s.ejectedEndpoints())
	limit := min(max(1, int(s.options.ejection.MaxShare*float64(healthy))), healthy-1)
	for _, e := range failing {
		// If the others fail as well, for example because of one broken URL, an ejection would help
		// no call.
		m := e.measured()
		otherCalls, otherFailures := calls-m.calls.Sum(now), failures-m.failures.Sum(now)
		othersWork := otherCalls <= 0 || 2*otherFailures < otherCalls
		if othersWork && ejected < limit {
			s.eject(e, now, m.lastFailure)
			ejected++
		} else {
			s.mayEject.Store(true)
		}
	}
}

func (s *serviceState) eject(e *endpoint, now time.Duration, cause error) {
	c := &s.options.ejection
	longest := max(maxEjectionTime, c.Time)
	undone := int((now - e.ejectedUntil) / c.Interval)
	e.ejections = min(max(0, e.ejections-undone), int(longest/c.Time)) + 1
	duration := min(longest, c.Time*time.Duration(e.ejections))
	e.ejected = true
	e.ejectedUntil = now + duration
	s.changed = append(s.changed, e)
	s.addEvent(Event{Kind: EventEjected, Instance: e.id, Reason: "consecutive failures", For: duration, Cause: cause})
}

func (s *serviceState) endEjection(e *endpoint) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.ejected = false
	e.consecutiveFailures = 0
	s.changed = append(s.changed, e)
	s.addEvent(Event{Kind: EventReturned, Instance: e.id, Reason: "ejection time elapsed"})
}
