package concurrent

import (
	"context"
	"errors"
	"maps"
	"testing"
	"testing/synctest"
	"time"
)

func TestStopEndsAllTasksAndWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slowToStop := func(ctx context.Context) {
			<-ctx.Done()
			time.Sleep(time.Second)
		}
		stop, began := Start(t.Context(), slowToStop, slowToStop), time.Now()
		stop()
		stop()
		if took := time.Since(began); took != time.Second {
			t.Errorf("the stop took %s, want 1s", took)
		}
	})
}

func TestAskAllAsksAtTheSameTimeAndOmitsErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		got := AskAll([]int{1, 2, 3}, func(n int) (int, error) {
			time.Sleep(time.Second)
			if n == 2 {
				return 0, errors.New("no response")
			}
			return 10 * n, nil
		})
		if want := map[int]int{1: 10, 3: 30}; !maps.Equal(got, want) || time.Since(began) != time.Second {
			t.Errorf("the responses are %v after %s, want %v after 1s", got, time.Since(began), want)
		}
	})
}

func TestSleepEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		start := time.Now()
		for _, d := range []time.Duration{time.Hour, 0} {
			if completed := Sleep(ctx, d); completed || time.Since(start) != time.Second {
				t.Errorf("Sleep(%v) returned %t after %v, want false after 1s", d, completed, time.Since(start))
			}
		}
	})
}

func TestLoopsThatStartApartTickTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for start, want := range map[time.Duration]time.Duration{0: 1000, 1: 999, 999: 1} {
			time.Sleep(start * time.Millisecond)
			began := time.Now()
			SleepAligned(t.Context(), time.Second)
			if took := time.Since(began); took != want*time.Millisecond {
				t.Errorf("%d ms after a tick, the sleep took %s, want %d ms", start, took, want)
			}
		}
	})
}
