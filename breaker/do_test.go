package breaker

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// calls has every function that guards another one.
var calls = map[string]func(context.Context, *Breaker, func() error) error{
	"Call": func(_ context.Context, b *Breaker, fn func() error) error {
		return b.Call(fn)
	},
	"CallContext": func(ctx context.Context, b *Breaker, fn func() error) error {
		return b.CallContext(ctx, func(context.Context) error { return fn() })
	},
	"Do": func(_ context.Context, b *Breaker, fn func() error) error {
		_, err := Do(b, func() (int, error) { return 0, fn() })
		return err
	},
	"DoContext": func(ctx context.Context, b *Breaker, fn func() error) error {
		_, err := DoContext(ctx, b, func(context.Context) (int, error) { return 0, fn() })
		return err
	},
}

// TestFailedCall checks that the breaker opens and recovers no matter how calls and probes fail.
func TestFailedCall(t *testing.T) {
	failures := map[string]func() error{
		"returned down": fail,
		"panicked boom": func() error { panic("boom") },
		"exited":        func() error { runtime.Goexit(); return nil },
	}
	for name, call := range calls {
		for want, fn := range failures {
			t.Run(name+"/"+want, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					b := mustNew(t, testConfig())
					callAndFail := func() {
						got := "exited"
						var wg sync.WaitGroup
						wg.Go(func() {
							defer func() {
								if r := recover(); r != nil {
									got = fmt.Sprint("panicked ", r)
								}
							}()
							err := call(t.Context(), b, fn)
							got = fmt.Sprint("returned ", err)
						})
						wg.Wait()
						checkEqual(t, got, want)
					}
					callAndFail()
					callAndFail()
					_ = reject(t, b)
					time.Sleep(time.Minute)
					callAndFail()
					_ = reject(t, b)
					time.Sleep(time.Minute)
					checkEqual(t, call(t.Context(), b, succeed), nil)
					checkState(t, b, Closed)
				})
			})
		}
	}
}

func TestDoReturnsValueAndError(t *testing.T) {
	b := mustNew(t, testConfig())
	partial := func() (string, error) { return "partial", errDown }
	for _, want := range []error{errDown, errDown, ErrOpen} {
		v, err := Do(b, partial)
		if (v == "partial") != (want == errDown) || !errors.Is(err, want) {
			t.Errorf("Do = %q, %v; want error %v", v, err, want)
		}
	}
}

func TestContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := mustNew(t, testConfig())
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		err := b.CallContext(canceled, func(context.Context) error { t.Error("called after cancellation"); return nil })
		if !errors.Is(err, context.Canceled) {
			t.Errorf("CallContext = %v, want context.Canceled", err)
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_ = b.CallContext(ctx, func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() })
		checkEqual(t, b.Counts(), Counts{ConsecutiveFailures: 1}) // A timeout is a failure.

		cancelAndReturn := func(err error) {
			ctx, cancel := context.WithCancel(t.Context())
			_ = b.CallContext(ctx, func(context.Context) error { cancel(); return err })
		}
		for range 10 { // A canceled call is neutral, whatever its error is.
			cancelAndReturn(errors.New("connection closed"))
			_ = b.Call(func() error { return fmt.Errorf("get: %w", context.Canceled) })
		}
		checkEqual(t, b.Counts(), Counts{ConsecutiveFailures: 1})
		cancelAndReturn(nil) // A success counts even so.
		checkEqual(t, b.Counts(), Counts{})

		tripToHalfOpen(t, b)
		cancelAndReturn(context.Canceled)
		checkEqual(t, b.Counts(), Counts{}) // The probe is free again.
		checkState(t, b, HalfOpen)
	})
}

// fastPaths returns breakers for every path that a call takes without a state change.
func fastPaths(tb testing.TB) map[string]*Breaker {
	open := mustNew(tb, Config{ConsecutiveFailures: 1, OpenFor: time.Hour})
	_ = open.Call(fail)
	return map[string]*Breaker{
		"consecutive failures": New(5, time.Hour),
		"time window":          mustNew(tb, Config{FailureRate: 0.5}),
		"time window and slow": mustNew(tb, Config{FailureRate: 0.5, SlowRate: 0.5, SlowCall: time.Minute}),
		"call window":          mustNew(tb, Config{FailureRate: 0.5, Calls: 100}),
		"open":                 open,
	}
}

func TestNoAllocations(t *testing.T) {
	for name, b := range fastPaths(t) {
		for method, call := range calls {
			if n := testing.AllocsPerRun(1000, func() { _ = call(t.Context(), b, succeed) }); n != 0 {
				t.Errorf("%s, %s: %v allocations, want 0", name, method, n)
			}
		}
	}
}

func BenchmarkCall(b *testing.B) {
	for name, cb := range fastPaths(b) {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				_ = cb.Call(succeed)
			}
		})
		b.Run(name+", parallel", func(b *testing.B) {
			b.ReportAllocs()
			b.RunParallel(func(pb *testing.PB) {
				for pb.Next() {
					_ = cb.Call(succeed)
				}
			})
		})
	}
}
