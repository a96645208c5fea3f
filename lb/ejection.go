package lb

import (
	"cmp"
	"math"
	"time"

	"github.com/musterhq/muster/breaker"
)

// Ejection configures outlier detection. The zero value of each field selects its default.
type Ejection struct {
	// ConsecutiveFailures is the number of failures in a row that ejects an instance, unless at least half of the calls
	// to the others fail, too. The default is 5; a negative value disables this criterion.
	ConsecutiveFailures int

	// Deviations ejects an instance whose success rate in the last Interval is this many standard deviations below the
	// mean. Only instances with MinCalls calls in the interval are compared, and only if there are MinInstances of
	// them. The default is 1.9; a negative value disables this criterion.
	Deviations   float64
	Interval     time.Duration // default: 10 s
	MinCalls     int           // default: 100
	MinInstances int           // default: 5

	// Time is the duration of the first ejection. Each further ejection lasts longer by Time, up to MaxTime. Each
	// Interval without an ejection undoes one such step. The defaults are 30 s and 5 min.
	Time, MaxTime time.Duration

	// MaxShare is the share of the healthy instances that can be ejected at the same time. At least one instance can be
	// ejected, but never the last one. The default is 0.1.
	MaxShare float64
}

func (e Ejection) withDefaults() Ejection {
	e.ConsecutiveFailures = cmp.Or(e.ConsecutiveFailures, 5)
	e.Deviations = cmp.Or(e.Deviations, 1.9)
	e.Interval = cmp.Or(e.Interval, 10*time.Second)
	e.MinCalls = cmp.Or(e.MinCalls, 100)
	e.MinInstances = cmp.Or(e.MinInstances, 5)
	e.Time = cmp.Or(e.Time, 30*time.Second)
	e.MaxTime = max(cmp.Or(e.MaxTime, 5*time.Minute), e.Time)
	e.MaxShare = cmp.Or(e.MaxShare, 0.1)
	return e
}

func (e *endpoint) countForEjection(r Result) {
	failed := r == Failure || r == ServerError
	if failed || r == Success {
		e.calls.Add(1)
	}
	if failed {
		e.failures.Add(1)
	}
}

// updateEjections begins and ends ejections. The caller must hold s.mu.
func (s *Service) updateEjections(se *session, now time.Duration) {
	c := s.balancer.options.ejection
	if c == nil {
		return
	}
	for _, e := range se.members {
		if e.ejected && now >= e.ejectedUntil {
			e.ejected = false
			e.ejectedInInterval = true
			e.consecutiveFailures.Store(0)
			s.addEvent(se, Event{Kind: EventReturned, Instance: e.id, Reason: "ejection time elapsed"})
		}
		if failures := int(e.consecutiveFailures.Load()); c.ConsecutiveFailures > 0 && failures >= c.ConsecutiveFailures && se.othersWork(e) {
			s.eject(se, e, now, "consecutive failures")
		}
	}
	if now >= se.intervalEnd {
		se.intervalEnd = now + c.Interval
		s.ejectBySuccessRate(se, now)
	}
}

// othersWork reports whether fewer than half of the calls to other endpoints have failed in this interval and the last
// one. If they fail as well, for example because of one broken URL, ejecting an endpoint would help no call.
func (se *session) othersWork(e *endpoint) bool {
	var calls, failures int64
	for _, other := range se.members {
		if other != e && !other.ejected {
			calls += other.calls.Load() + other.lastCalls
			failures += other.failures.Load() + other.lastFailures
		}
	}
	return calls == 0 || 2*failures < calls
}

// eject ejects an endpoint, unless too many are ejected already.
func (s *Service) eject(se *session, e *endpoint, now time.Duration, reason string) {
	c := s.balancer.options.ejection
	ejected := 0
	for _, other := range se.members {
		if other.ejected {
			ejected++
		}
	}
	limit := max(1, int(c.MaxShare*float64(len(se.members))))
	if e.ejected || ejected >= min(limit, len(se.members)-1) {
		return
	}
	e.ejections++
	duration := min(c.MaxTime, c.Time*time.Duration(min(e.ejections, 1000)))
	e.ejected, e.ejectedInInterval, e.ejectedUntil = true, true, now+duration
	s.addEvent(se, Event{Kind: EventEjected, Instance: e.id, Reason: reason, For: duration, Cause: e.failure()})
}

// ejectBySuccessRate ends an interval. It ejects the endpoints whose success rate was far below the mean.
func (s *Service) ejectBySuccessRate(se *session, now time.Duration) {
	c := s.balancer.options.ejection
	rates := map[*endpoint]float64{}
	sum := 0.0
	for _, e := range se.members {
		calls, failures := e.calls.Swap(0), e.failures.Swap(0)
		e.lastCalls, e.lastFailures = calls, failures
		if !e.ejected && !e.ejectedInInterval {
			e.ejections = max(0, e.ejections-1)
		}
		e.ejectedInInterval = false
		if calls >= int64(c.MinCalls) && !e.ejected {
			rates[e] = 1 - min(1, float64(failures)/float64(calls))
			sum += rates[e]
		}
	}
	if c.Deviations < 0 || len(rates) < c.MinInstances {
		return
	}
	mean, variance := sum/float64(len(rates)), 0.0
	for _, rate := range rates {
		variance += (rate - mean) * (rate - mean) / float64(len(rates))
	}
	limit := mean - c.Deviations*math.Sqrt(variance)
	for _, e := range se.members {
		if rate, ok := rates[e]; ok && rate < limit {
			s.eject(se, e, now, "low success rate")
		}
	}
}

// updatePanic decides whether ejections are ignored, because too few other members could be called. It returns the number
// of ejections that have an effect.
func (s *Service) updatePanic(se *session) (ejected int) {
	available := 0
	for _, e := range se.members {
		if e.ejected {
			ejected++
		} else if e.breaker == nil || e.breaker.State() != breaker.Open {
			available++
		}
	}
	panicking := ejected > 0 && float64(available) < s.balancer.options.panicThreshold*float64(len(se.members))
	if panicking != se.panicking {
		se.panicking = panicking
		kind := EventPanicEnded
		if panicking {
			kind = EventPanicBegan
		}
		s.addEvent(se, Event{Kind: kind})
	}
	if panicking {
		return 0
	}
	return ejected
}
