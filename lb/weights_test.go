package lb_test

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/lb"
)

// behavior returns how long a call to the instance with a number takes, and how it ends.
type behavior func(n int) (time.Duration, lb.Result)

func weightedService(t *testing.T, weights ...int) *lb.Service {
	list := instances(len(weights))
	for n, weight := range weights {
		list[n].Weight = weight
	}
	return newService(t, "adaptive", list)
}

// percentages makes 10,000 calls, and returns the percentage of each instance.
func percentages(t *testing.T, s *lb.Service, callers int, behave behavior) [3]float64 {
	var mu sync.Mutex
	var running sync.WaitGroup
	var got [3]float64
	for range callers {
		running.Go(func() {
			for range 10_000 / callers {
				call := acquire(t, s)
				n := number(call.Instance().ID)
				mu.Lock() // behave may use a random number generator.
				latency, result := behave(n)
				mu.Unlock()
				time.Sleep(latency)
				call.Done(lb.Outcome{Result: result})
				mu.Lock()
				got[n] += 0.01
				mu.Unlock()
			}
		})
	}
	running.Wait()
	return got
}

func succeeding(milliseconds ...time.Duration) behavior {
	return func(n int) (time.Duration, lb.Result) { return milliseconds[n] * time.Millisecond, lb.Success }
}

func TestWeightIsAShare(t *testing.T) {
	testutil.SkipSlowWithRace(t)
	random := testutil.NewRand(t)
	for name, behave := range map[string]behavior{
		"equal":            succeeding(10, 10),
		"ten times faster": succeeding(100, 10),
		"ten times slower": succeeding(10, 100),
		"varying latencies": func(int) (time.Duration, lb.Result) {
			return time.Duration(random.ExpFloat64() * float64(50*time.Millisecond)), lb.Success
		},
		"a few long calls": func(int) (time.Duration, lb.Result) {
			if random.IntN(100) == 0 {
				return 2 * time.Second, lb.Success
			}
			return time.Millisecond, lb.Success
		},
		"one URL fails everywhere": func(int) (time.Duration, lb.Result) {
			if random.IntN(20) == 0 {
				return time.Millisecond, lb.ServerError
			}
			return time.Millisecond, lb.Success
		},
	} {
		for _, callers := range testutil.ShortOr([]int{20}, []int{1, 20}) {
			synctest.Test(t, func(t *testing.T) {
				if got := percentages(t, weightedService(t, 95, 5), callers, behave)[1]; got < 3.5 || got > 7 {
					t.Errorf("%s, %d callers: the weight 5 of 100 got %.1f%%", name, callers, got)
				}
			})
		}
	}
}

func TestConsulsDefaultWeightCountsLikeTheOthers(t *testing.T) {
	for _, strategy := range []string{"adaptive", "weighted"} {
		synctest.Test(t, func(t *testing.T) {
			list := instances(2)
			list[0].Weight = 1
			list[0].Metadata = map[string]string{"muster.owner": "consul:dc1"}
			if got := percentages(t, newService(t, strategy, list), 1, succeeding(10, 10))[0]; got < 40 || got > 60 {
				t.Errorf("%s: the instance from Consul got %.1f%%, want half", strategy, got)
			}
		})
	}
}

func TestLatencyChoosesAmongEqualWeights(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		got := percentages(t, weightedService(t, 45, 45, 10), 2, succeeding(100, 10, 100))
		if got[0] > 2 || got[2] < 8 || got[2] > 12 {
			t.Errorf("got %.1f, want about 0, 90 and 10%%", got)
		}
	})
}

func TestBadInstanceLosesItsShareAndGetsItBack(t *testing.T) {
	testutil.SkipSlowWithRace(t)
	random := testutil.NewRand(t)
	cases := map[string]struct {
		latency time.Duration
		result  lb.Result
		rate    float64 // of the bad calls
		most    float64 // percent
	}{
		"fails":                  {0, lb.Failure, 1, 1},
		"responds with errors":   {time.Millisecond, lb.ServerError, 1, 1},
		"rejects":                {time.Millisecond, lb.Rejected, 1, 1},
		"fails half":             {time.Millisecond, lb.ServerError, 0.5, 15},
		"half hang":              {900 * time.Millisecond, lb.DeadlineExceeded, 0.5, 20},
		"hangs until canceled":   {5 * time.Second, lb.Neutral, 1, 2},
		"hangs":                  {5 * time.Second, lb.TimedOut, 1, 2},
		"hangs, short deadlines": {200 * time.Millisecond, lb.DeadlineExceeded, 1, 2},
	}
	for name, c := range testutil.ShortCases(t, cases, "fails half", "hangs") {
		for _, callers := range []int{1, 20} {
			synctest.Test(t, func(t *testing.T) {
				s, works := weightedService(t, 10_000, 3, 1), succeeding(10, 10, 10)
				percentages(t, s, callers, works)
				got := percentages(t, s, callers, func(n int) (time.Duration, lb.Result) {
					if n == 0 && random.Float64() < c.rate {
						return c.latency, c.result
					}
					return works(n)
				})
				if ratio := got[1] / got[2]; got[0] > c.most || ratio < 2.5 || ratio > 3.5 {
					t.Errorf("%s, %d callers: got %.1f, want at most %v%% for the first, and 3 to 1 for the others",
						name, callers, got, c.most)
				}
				callUntil(t, s, time.Now().Add(time.Minute), always(10*time.Millisecond))
				if got := percentages(t, s, callers, works); got[0] < 99 {
					t.Errorf("%s, %d callers: got %.1f after the recovery, want nearly all for the first", name,
						callers, got)
				}
			})
		}
	}
}

// In Envoy, each new client began with the heavy instance (envoyproxy/envoy#31378).
func TestSharesHoldForTheFirstCallsOfManyClients(t *testing.T) {
	light := 0
	for range 400 {
		light += countCalls(t, weightedService(t, 90, 10), 5)["i0001"]
	}
	if light < 120 || light > 280 {
		t.Errorf("the weight 10 of 100 got %d of 2,000 calls", light)
	}
}

func TestInstanceWhoseStreamsFailLosesItsShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, failed := weightedService(t, 95, 5), 0
		for range 1000 {
			call, _ := s.Acquire(t.Context(), lb.Query{Stream: true})
			if call.Instance().ID == "i0000" {
				call.ResponseStarted(lb.Outcome{Result: lb.ServerError})
				failed++
			}
			call.Done(lb.Outcome{})
			time.Sleep(time.Second)
		}
		if failed > 60 {
			t.Errorf("%d of 1,000 streams have failed, want about one in 30 s", failed)
		}
	})
}
