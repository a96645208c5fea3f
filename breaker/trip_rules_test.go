package breaker

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"
)

func TestOpenTimeIsWithinLimits(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		duration := rapid.Int64Range(1, int64(maxTime))
		c := Config{
			ConsecutiveFailures: 1,
			OpenFor:             time.Duration(duration.Draw(t, "OpenFor")),
			Growth:              rapid.Float64Range(1, maxGrowth).Draw(t, "Growth"),
			Jitter:              rapid.Float64Range(0, 1).Draw(t, "Jitter"),
		}
		c.MaxOpenFor = max(c.OpenFor, time.Duration(duration.Draw(t, "MaxOpenFor")))
		if err := c.Validate(); err != nil {
			t.Fatal(err)
		}
		got := c.openTime(rapid.IntRange(1, 1_000_000).Draw(t, "n"))
		lowest, highest := float64(c.OpenFor)*(1-c.Jitter), float64(c.MaxOpenFor)*(1+c.Jitter)
		if got < 1 || float64(got) < lowest-1 || float64(got) > highest+1 {
			t.Errorf("openTime = %v, want %v to %v", got, time.Duration(lowest), time.Duration(highest))
		}
	})
}

func TestJitterUsesWholeRange(t *testing.T) {
	c := Config{OpenFor: 10 * time.Second, Jitter: 0.2}.withDefaults()
	shortest, longest := c.openTime(1), c.openTime(1)
	for range 1000 {
		d := c.openTime(1)
		shortest, longest = min(shortest, d), max(longest, d)
	}
	if shortest > 8500*time.Millisecond || longest < 11500*time.Millisecond {
		t.Errorf("open times are %v to %v, want about 8s to 12s", shortest, longest)
	}
}

func TestOpenTimeGrows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := mustNew(t, Config{ConsecutiveFailures: 1, OpenFor: time.Second, Growth: 2, MaxOpenFor: 5 * time.Second})
		for _, test := range []struct{ closedFor, openFor time.Duration }{
			{0, 1}, {0, 2}, {0, 4}, {0, 5}, {0, 5},
			{4, 5}, // shorter than the last open time
			{5, 1}, // long enough to begin with OpenFor again
		} {
			if test.closedFor > 0 {
				_ = b.Call(succeed)
				time.Sleep(test.closedFor * time.Second)
			}
			_ = b.Call(fail)
			checkEqual(t, reject(t, b).RetryAfter(), test.openFor*time.Second)
			time.Sleep(test.openFor * time.Second)
		}
	})
}

// TestErrorNamesCause: the calls that are rejected must say what is wrong with the service.
func TestErrorNamesCause(t *testing.T) {
	errTLS := errors.New("certificate has expired")
	failTLS := func() error { return errTLS }
	for name, c := range map[string]struct {
		fail  func(*Breaker)
		cause string
	}{
		"Call": {func(b *Breaker) { _ = b.Call(failTLS) }, errTLS.Error()},
		"CallContext": {
			func(b *Breaker) {
				_ = b.CallContext(t.Context(), func(context.Context) error { return errTLS })
			}, errTLS.Error(),
		},
		"Done":   {func(b *Breaker) { allow(t, b).Done(errTLS) }, errTLS.Error()},
		"Fail":   {func(b *Breaker) { allow(t, b).Fail(errTLS) }, errTLS.Error()},
		"Report": {func(b *Breaker) { allow(t, b).Report(Failure) }, ""},
		"panic": {func(b *Breaker) {
			defer func() { _ = recover() }()
			_ = b.Call(func() error { panic("oh") })
		}, "panicked"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := mustNew(t,
					Config{ConsecutiveFailures: 2, OpenFor: time.Minute, SlowCall: time.Second, SlowRate: 1})
				check := func(reason Reason) {
					t.Helper()
					err := reject(t, b)
					if text := err.Error(); !strings.Contains(text, string(reason)) ||
						!strings.Contains(text, c.cause) || errors.Is(err, errTLS) {
						t.Errorf("%s: got %q, want %q and %q", b.State(), text, reason, c.cause)
					}
				}
				_ = b.Call(fail)
				c.fail(b)
				check(ReasonConsecutiveFailures)
				time.Sleep(time.Minute)
				probe := allow(t, b)
				check(ReasonConsecutiveFailures)
				time.Sleep(2 * time.Second) // A slow probe has no error of its own.
				probe.Done(nil)
				check(ReasonProbesFailed)
			})
		})
	}
}

func TestConcurrentFailuresOpenOnce(t *testing.T) {
	opened := 0
	b := mustNew(t, Config{ConsecutiveFailures: 1, OnStateChange: func(Event) { opened++ }})
	first, _ := b.Allow()
	second, _ := b.Allow()
	first.Report(Failure)
	second.Report(Failure)
	checkEqual(t, opened, 1)
}

func TestConcurrentProbes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := mustNew(t, testConfig())
		tripToHalfOpen(t, b)
		var admitted, rejected atomic.Int64
		for range 50 {
			go func() {
				err := b.Call(func() error { admitted.Add(1); time.Sleep(time.Second); return nil })
				if errors.Is(err, ErrOpen) {
					rejected.Add(1)
				}
			}()
		}
		time.Sleep(time.Second)
		synctest.Wait()
		checkEqual(t, admitted.Load(), 1)
		checkEqual(t, rejected.Load(), 49)
		checkState(t, b, Closed)
	})
}

func TestProbeExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := mustNew(t, testConfig())
		tripToHalfOpen(t, b)
		expired := allow(t, b)
		time.Sleep(10*time.Second - 1)
		checkEqual(t, *reject(t, b),
			OpenError{Name: "payments/p1", State: HalfOpen, Reason: ReasonConsecutiveFailures, Cause: errDown})
		checkEqual(t, reject(t, b).RetryAfter(), 0)
		time.Sleep(time.Nanosecond)
		if b.Ready() { // A balancer may call only Ready until it returns true.
			t.Error("Ready = true after the probe expired, want false")
		}
		checkState(t, b, Open)

		time.Sleep(time.Minute)
		probe := allow(t, b)
		if expired.Done(nil) {
			t.Error("an expired probe counted")
		}
		checkState(t, b, HalfOpen)
		if !probe.Done(nil) {
			t.Error("a probe did not count")
		}
		checkState(t, b, Closed)
	})
}

// TestStreamsCloseBreaker: a stream that still runs after some time is a successful probe.
func TestStreamsCloseBreaker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := mustNew(t, testConfig())
		tripToHalfOpen(t, b)
		failed := allow(t, b)
		failed.SucceedAfter(time.Second)
		failed.Done(errDown)
		checkState(t, b, Open)
		time.Sleep(time.Minute)
		stream := allow(t, b)
		stream.SucceedAfter(time.Second)
		time.Sleep(time.Second - 1)
		_ = reject(t, b)
		time.Sleep(time.Nanosecond)
		late := allow(t, b)
		checkState(t, b, Closed)
		if late.SucceedAfter(0); stream.Done(errDown) {
			t.Error("the end of the stream counted")
		}
	})
}
