package breaker

import (
	"sync"
	"testing"
	"time"
)

func TestWindowConcurrentRecord(t *testing.T) {
	for name, c := range map[string]Config{
		"time": {FailureRate: 1, Window: 10 * time.Second},
		"call": {FailureRate: 1, Calls: 30_000},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWindow(&c)
			var wg sync.WaitGroup
			for range 100 {
				wg.Go(func() {
					for i := range 100 {
						now := time.Duration(i) * 100 * time.Millisecond // uses every bucket
						w.record(now, result{failed: true})
						w.record(now, result{slow: true})
						w.record(now, result{})
					}
				})
			}
			wg.Wait()
			if got, want := w.counts(9999*time.Millisecond), (Counts{Calls: 30_000, Failures: 10_000, Slow: 10_000}); got != want {
				t.Errorf("counts = %+v, want %+v", got, want)
			}
		})
	}
}

func TestTimeWindowDropsExpiredResult(t *testing.T) {
	w := newTimeWindow(10 * time.Second)
	w.record(12*time.Second, result{})
	w.record(2*time.Second, result{failed: true}) // The bucket of this interval has been reused.
	if got, want := w.counts(12*time.Second), (Counts{Calls: 1}); got != want {
		t.Errorf("counts = %+v, want %+v", got, want)
	}
}

func TestStripesAreUsedEvenly(t *testing.T) {
	const goroutines = 1000
	var mu sync.Mutex
	var used [numStripes]int
	var wg, started sync.WaitGroup
	started.Add(goroutines)
	for range goroutines {
		wg.Go(func() {
			started.Done()
			started.Wait() // Every goroutine has its own stack while all of them run.
			mu.Lock()
			defer mu.Unlock()
			used[stripeIndex()]++
		})
	}
	wg.Wait()
	for i, n := range used {
		if n < goroutines/numStripes/3 {
			t.Errorf("stripe %d has %d of %d goroutines: %v, want at least %v", i, n, goroutines, used, goroutines/numStripes/3)
		}
	}
}
