package breaker

import (
	"errors"
	"fmt"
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

// openTimeElapsed reports whether g is an open generation that is due to end.
func (b *Breaker) openTimeElapsed(g *generation) bool {
	return g.nearEnd.Load() && b.now()-g.since >= g.openFor
}

func (b *Breaker) isSlow(d time.Duration) bool {
	return b.config.SlowCall > 0 && d >= b.config.SlowCall
}

// evaluate opens the breaker if the closed generation g has reached a limit.
func (b *Breaker) evaluate(g *generation, now time.Duration, cause error) {
	counts := g.counts(now)
	reason := b.config.reasonToOpen(counts)
	if reason == "" {
		return
	}
	b.mu.Lock()
	defer b.unlockAndNotify()
	if b.current.Load() == g { // Otherwise another call has opened the breaker.
		b.setState(Open, b.now(), reason, counts, cause)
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

// reject returns an error if the breaker is open and not about to become half-open. It does not read the
// clock, which would take most of the time of a rejection.
func (b *Breaker) reject() error {
	if g := b.current.Load(); g.state == Open && !g.nearEnd.Load() {
		return g.rejection
	}
	return nil
}
