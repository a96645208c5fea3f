package breaker

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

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
		synctest.Sleep(time.Second)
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
		if b.ready() {
			t.Error("ready = true after the probe expired, want false")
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
