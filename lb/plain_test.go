package lb_test

import (
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/internal/lb/roster"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// A shop has three instances with one processor each. Its pages use 60% of their capacity, so it needs at least two of
// them.
const (
	shopInstances = 3
	pageTime      = 100 * time.Millisecond
	pageInterval  = pageTime * 10 / (6 * shopInstances)
	shopWarmup    = 10 * time.Second
	shopDuration  = time.Minute
)

// shop is a service whose instances all work, and the visitors of its pages.
type shop struct {
	t          *testing.T
	service    *lb.Service
	processors [shopInstances]chan struct{}
	end        time.Time
	requests   sync.WaitGroup
	outage     atomic.Bool // whether the pages respond with status 503

	mu        sync.Mutex
	latencies []time.Duration // of the pages that were served
}

// TestAdaptiveIsNoWorseThanRoundRobin adds requests that say nothing about an instance to the pages of a shop. If the
// balancer takes them as a reason to avoid instances, the pages queue up at the others.
func TestAdaptiveIsNoWorseThanRoundRobin(t *testing.T) {
	testutil.SkipSlowWithRace(t)
	for name, disturb := range map[string]func(*shop){
		"two slow uploads": func(s *shop) {
			for range 2 {
				s.wait(20*time.Second, lb.Success)
				time.Sleep(1500 * time.Millisecond)
			}
		},
		"a burst of long polls": func(s *shop) {
			for range 30 {
				s.wait(25*time.Second, lb.Success)
			}
		},
		"steady long polls": func(s *shop) {
			s.every(300*time.Millisecond, func() { s.wait(20*time.Second, lb.Success) })
		},
		"many long polls": func(s *shop) {
			s.every(30*time.Millisecond, func() { s.wait(20*time.Second, lb.Success) })
		},
		"a slow report now and then": func(s *shop) {
			s.every(5*time.Second, func() { s.wait(30*time.Second, lb.Success) })
		},
		"a report that times out": func(s *shop) {
			s.every(5*time.Second, func() { s.wait(15*time.Second, lb.TimedOut) })
		},
		"closed tabs": func(s *shop) {
			s.every(3*time.Second, func() { s.wait(10*time.Second, lb.Abandoned) })
		},
		"a page with status 500": func(s *shop) {
			s.every(time.Second, func() { s.wait(time.Millisecond, lb.ServerError) })
		},
		"a crawler of pages that do not exist": func(s *shop) {
			s.every(200*time.Millisecond, func() { s.wait(time.Millisecond, lb.ClientError) })
		},
		"a crawler over its quota": func(s *shop) {
			s.every(50*time.Millisecond, func() { s.wait(time.Millisecond, lb.Rejected) })
		},
		"a path whose dependency is down": func(s *shop) {
			s.every(30*time.Millisecond, func() { s.wait(time.Millisecond, lb.Failure) })
		},
		"a visitor who reloads a page that panics": func(s *shop) {
			for range 100 {
				s.wait(time.Millisecond, lb.Failure)
				time.Sleep(10 * time.Millisecond)
			}
		},
		"an outage of the database": func(s *shop) {
			s.outage.Store(true)
			time.Sleep(35 * time.Second)
			s.outage.Store(false)
		},
		"a restart while long polls are open": func(s *shop) {
			for range 60 {
				s.requests.Go(func() {
					time.Sleep(rand.N(5 * time.Second))
					s.every(20*time.Second, func() { s.wait(20*time.Second, lb.Success) })
				})
			}
			time.Sleep(10 * time.Second)
			restarted := instances(shopInstances)
			restarted[0].Port++
			s.service.SetSnapshot(roster.Share(registry.Snapshot{Instances: restarted}, nil))
		},
	} {
		t.Run(name, func(t *testing.T) {
			plain := runShop(t, disturb, "round-robin")
			var runs []time.Duration
			for range 5 { // The strategy draws random numbers.
				runs = append(runs, runShop(t, disturb, "adaptive", lb.WithBreaker(breaker.DefaultConfig())))
			}
			t.Logf("p90 with round robin: %v, with adaptive: %v", plain, runs)
			// Nothing can beat round robin if all pages take the same time. Random choices need 2.5 times as long.
			if best := slices.Min(runs); best > plain*5/2 {
				t.Errorf("the best p90 is %v, want at most 2.5 times the %v of round robin", best, plain)
			}
		})
	}
}

// runShop returns the 90th percentile of the latencies of the pages.
func runShop(t *testing.T, disturb func(*shop), strategy string, opts ...lb.Option) (p90 time.Duration) {
	synctest.Test(t, func(t *testing.T) {
		s := &shop{t: t, end: time.Now().Add(shopWarmup + shopDuration)}
		s.service = newService(t, strategy, instances(shopInstances), opts...)
		for n := range s.processors {
			s.processors[n] = make(chan struct{}, 1)
		}
		s.requests.Go(func() {
			time.Sleep(shopWarmup)
			disturb(s)
		})
		for arrivals := rand.New(rand.NewPCG(1, 2)); time.Now().Before(s.end); {
			time.Sleep(time.Duration(arrivals.ExpFloat64() * float64(pageInterval)))
			s.requests.Go(s.page)
		}
		s.requests.Wait()
		slices.Sort(s.latencies)
		p90 = s.latencies[len(s.latencies)*9/10].Round(time.Millisecond)
	})
	return p90
}

func (s *shop) page() {
	if s.outage.Load() {
		s.wait(time.Millisecond, lb.Failure)
		return
	}
	start := time.Now()
	call, err := s.service.Acquire(s.t.Context(), lb.Query{})
	if err != nil {
		s.t.Error(err)
		return
	}
	processor := s.processors[number(call.Instance().ID)]
	processor <- struct{}{}
	time.Sleep(pageTime)
	<-processor
	call.ResponseStarted(lb.Outcome{})
	call.Done(lb.Outcome{})

	s.mu.Lock()
	defer s.mu.Unlock()
	s.latencies = append(s.latencies, time.Since(start))
}

// wait starts a request that needs no processor, and ends with a result after some time.
func (s *shop) wait(d time.Duration, result lb.Result) {
	s.requests.Go(func() {
		call, err := s.service.Acquire(s.t.Context(), lb.Query{})
		if err != nil {
			s.t.Error(err)
			return
		}
		time.Sleep(d)
		if result != lb.Neutral && result != lb.TimedOut {
			call.ResponseStarted(lb.Outcome{Result: result})
			result = lb.Success
		}
		call.Done(lb.Outcome{Result: result})
	})
}

// every calls f at an interval until the end of the run.
func (s *shop) every(interval time.Duration, f func()) {
	for ; time.Now().Before(s.end); time.Sleep(interval) {
		f()
	}
}
