package breaker

import (
	"context"
	"errors"
	"time"
)

// Outcome is the result of a call.
type Outcome int8

// The outcomes.
const (
	Success Outcome = iota
	Failure
	Neutral // not counted, for example because the caller canceled the call
)

// Classify is the default for [Config].Classify. [context.Canceled] is neutral. Every other error is a
// failure, including [context.DeadlineExceeded]: a service that hangs fails by timeout.
func Classify(err error) Outcome {
	switch {
	case err == nil:
		return Success
	case errors.Is(err, context.Canceled):
		return Neutral
	default:
		return Failure
	}
}

// Permit allows one call. Use it instead of [Breaker.Call] if the result is not known when a function
// returns. As soon as it is known, for example when the headers of a response have arrived, use Done, Fail
// or Report; only the first of them counts. Use only one copy of a Permit, and not concurrently.
//
// If the breaker is half-open, the permit expires after [Config].ProbeLease, which counts as a failure. See
// [Permit.SucceedAfter] for streams.
type Permit struct {
	breaker    *Breaker // nil after the report
	generation *generation
	start      time.Duration // valid if the configuration sets SlowCall
	probe      uint64        // probe ID, if the breaker was half-open
}

// Allow returns a permit for one call, or an [*OpenError] if the breaker rejects the call.
func (b *Breaker) Allow() (Permit, error) {
	g := b.current.Load()
	if g.state == Closed {
		p := Permit{breaker: b, generation: g}
		if b.config.SlowCall > 0 {
			p.start = b.now()
		}
		return p, nil
	}
	if err := b.reject(); err != nil {
		return Permit{}, err
	}
	return b.admit()
}

// SucceedAfter makes a probe count as successful if it still runs after d. Use it for streams, which can run for as long
// as they want. Other calls are not affected.
func (p *Permit) SucceedAfter(d time.Duration) {
	if p.breaker == nil || p.probe == 0 {
		return
	}
	b := p.breaker
	b.mu.Lock()
	defer b.mu.Unlock()
	if _, running := p.generation.probes[p.probe]; running {
		p.generation.probes[p.probe] = probe{expiry: b.now() + d, succeeds: true}
	}
}

// Done reports that the call has ended with err. A nil error is a success, any other error is passed to
// [Config].Classify. The result is that of [Permit.Report].
func (p *Permit) Done(err error) (counted bool) {
	if p.breaker == nil {
		return false
	}
	o := Success
	if err != nil {
		o = p.breaker.config.Classify(err)
	}
	return p.breaker.record(p, o, err)
}

// Fail reports that the call has failed, and why. If the breaker opens, its errors contain the cause. The
// result is that of [Permit.Report].
func (p *Permit) Fail(cause error) (counted bool) {
	return p.breaker != nil && p.breaker.record(p, Failure, cause)
}

// Report reports how the call has ended, or [Neutral] if it was not made. It returns false if the outcome
// came too late to count: the breaker has changed its state since Allow, or the permit has expired.
func (p *Permit) Report(o Outcome) (counted bool) {
	return p.breaker != nil && p.breaker.record(p, o, nil)
}
