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
				return 0, errors.New("no answer")
			}
			return 10 * n, nil
		})
		if want := map[int]int{1: 10, 3: 30}; !maps.Equal(got, want) || time.Since(began) != time.Second {
			t.Errorf("the answers are %v after %s, want %v after 1s", got, time.Since(began), want)
		}
	})
}
