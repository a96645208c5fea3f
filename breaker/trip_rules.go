package breaker

import (
	"math"
	"math/rand/v2"
	"time"
)

// hasRate reports whether the breaker needs a window.
func (c *Config) hasRate() bool { return c.FailureRate != 0 || c.SlowRate != 0 }

// reasonToOpen returns the limit that the counts of a closed breaker have reached, or "".
func (c *Config) reasonToOpen(n Counts) Reason {
	reached := func(limit float64, calls int) bool {
		applies := limit > 0 && n.Calls >= c.MinCalls
		return applies && float64(calls)/float64(n.Calls) >= limit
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

// openTimeElapsed reports whether the breaker is open, and due to become half-open.
// The caller must hold b.mu.
func (b *Breaker) openTimeElapsed(now time.Duration) bool {
	return b.current.state == Open && now-b.current.since >= b.openFor
}

func (b *Breaker) isSlow(d time.Duration) bool {
	return b.config.SlowCall > 0 && d >= b.config.SlowCall
}

// recordCall counts a call of a closed breaker, and opens the breaker if it has reached a limit.
// The caller must hold b.mu.
func (b *Breaker) recordCall(p *Permit, failed bool, cause error) {
	g := b.current
	now := b.now()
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
