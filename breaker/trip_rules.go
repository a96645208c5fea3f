package breaker

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"time"
)

// hasRate reports whether the breaker needs a window.
func (c *Config) hasRate() bool { return c.FailureRate != 0 || c.SlowRate != 0 }

// reasonToOpen returns the limit that the counts of a closed breaker have reached, or "".
func (c *Config) reasonToOpen(n Counts) Reason {
	reached := func(limit float64, calls int) bool {
		return limit > 0 && n.Calls >= c.MinCalls && float64(calls)/float64(n.Calls) >= limit
	}
	switch {
	case c.ConsecutiveFailures > 0 && n.ConsecutiveFailures >= c.ConsecutiveFailures:
		return ReasonConsecutiveFailures
	case reached(c.FailureRate, n.Failures):
		return ReasonFailureRate
	case reached(c.SlowRate, n.Slow):
		return ReasonSlowRate
	default:
		return ""
	}
}

// openTime returns how long the breaker stays open when it opens for the nth time in a row.
func (c *Config) openTime(n int) time.Duration {
	d := float64(c.OpenFor) * math.Pow(c.Growth, float64(n-1)) // may be +Inf
	d = min(d, float64(c.MaxOpenFor))
	d *= 1 + c.Jitter*(2*rand.Float64()-1)
	return max(1, time.Duration(d))
}

// openTimeElapsed reports whether the breaker is open, and due to become half-open. The caller must hold b.mu.
func (b *Breaker) openTimeElapsed(now time.Duration) bool {
	return b.current.state == Open && now-b.current.since >= b.openFor
}

func (b *Breaker) isSlow(d time.Duration) bool {
	return b.config.SlowCall > 0 && d >= b.config.SlowCall
}

// recordCall counts a call of a closed breaker, and opens the breaker if it has reached a limit.
// The caller must hold b.mu.
func (b *Breaker) recordCall(p *Permit, failed bool, cause error) {
	g, now := b.current, b.now()
	slow := b.isSlow(now - p.start)
	if b.config.hasRate() {
		g.calls.Add(now, 1)
		if failed {
			g.failures.Add(now, 1)
		}
		if slow {
			g.slow.Add(now, 1)
		}
	}
	if failed {
		g.consecutiveFailures++
	} else {
		g.consecutiveFailures = 0
	}
	if !failed && !slow {
		return
	}
	counts := g.counts(now)
	if reason := b.config.reasonToOpen(counts); reason != "" {
		b.setState(Open, now, reason, counts, cause)
	}
}

// ErrOpen matches the error of every rejected call.
var ErrOpen = errors.New("circuit breaker is open")

// OpenError is the error of a rejected call. It matches [ErrOpen].
type OpenError struct {
	Name   string    // Config.Name
	State  State     // Open, or HalfOpen if no more probes are admitted at the moment
	Until  time.Time // end of the open time; zero if State is HalfOpen
	Reason Reason    // why the breaker opened
	Cause  error     // the failure that opened the breaker; nil if it is unknown, for example if calls were slow
}

func (e *OpenError) Error() string {
	name := "circuit breaker"
	if e.Name != "" {
		name += " of " + e.Name
	}
	if e.State == HalfOpen {
		name += " is half-open and admits no more probes at the moment"
	} else {
		name += " is open until " + e.Until.Format(time.RFC3339)
	}
	if e.Reason != "" {
		name += fmt.Sprintf("; reason: %s", e.Reason)
	}
	if e.Cause != nil {
		name += fmt.Sprintf("; last failure: %v", e.Cause)
	}
	return name
}

// Is reports whether target is [ErrOpen]. The error does not match its Cause: that was the error of another call.
func (e *OpenError) Is(target error) bool { return target == ErrOpen }

// RetryAfter returns how long the breaker will keep rejecting every call. It returns 0 if the breaker may
// admit a call at any time.
func (e *OpenError) RetryAfter() time.Duration {
	return max(0, time.Until(e.Until))
}

// probe is a running probe of a half-open breaker.
type probe struct {
	expiry   time.Duration
	succeeds bool // whether the probe succeeds when it expires; otherwise it fails
}

func (b *Breaker) canAdmit(g *generation) bool {
	return g.state == Closed || (g.state == HalfOpen && len(g.probes) < b.config.Probes)
}

// recordProbe counts the result of a probe. It returns false if the probe has expired or the state has
// changed since it began. The caller must hold b.mu.
func (b *Breaker) recordProbe(p *Permit, o Outcome, cause error) bool {
	now := b.now()
	g := b.advance(now)
	if _, running := g.probes[p.probe]; !running { // Probes of different generations have different IDs.
		return false
	}
	delete(g.probes, p.probe)
	switch {
	case o == Neutral:
	case o == Failure || b.isSlow(now-p.start):
		g.failed++
	default:
		g.succeeded++
	}
	b.evaluateProbes(g, now, ReasonProbesFailed, cause)
	return true
}

// advance makes the state changes that are due by now and returns the current generation: an open breaker
// becomes half-open, and expired probes end. The caller must hold b.mu.
func (b *Breaker) advance(now time.Duration) *generation {
	if b.openTimeElapsed(now) {
		b.setState(HalfOpen, now, ReasonOpenTimeElapsed, Counts{}, nil)
	}
	g := b.current
	running := len(g.probes)
	maps.DeleteFunc(g.probes, func(_ uint64, p probe) bool {
		switch {
		case now < p.expiry:
			return false
		case p.succeeds:
			g.succeeded++
		default:
			g.failed++
		}
		return true
	})
	if len(g.probes) < running {
		b.evaluateProbes(g, now, ReasonProbeExpired, nil)
	}
	return b.current
}

// evaluateProbes ends the half-open generation g if a probe has failed, or enough have succeeded. The caller
// must hold b.mu.
func (b *Breaker) evaluateProbes(g *generation, now time.Duration, ifFailed Reason, cause error) {
	switch counts := g.counts(now); {
	case g.failed > 0:
		b.setState(Open, now, ifFailed, counts, cause)
	case g.succeeded >= b.config.ProbesToClose:
		b.setState(Closed, now, ReasonProbesSucceeded, counts, nil)
	}
}
