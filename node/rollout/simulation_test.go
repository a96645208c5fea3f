package rollout

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
)

// scenario is a service with six old instances and two new ones. Its calls arrive at random, and their latency is
// log-normal, with a median of 20 ms. Four callers report every 5 s, each at its own time.
type scenario struct {
	rate   float64 // calls per second
	failed float64 // the share of the calls that fail at any version

	minCalls int // 0 for the default

	stalls  bool // Each instance stalls for 0.5 s, on average every 100 s.
	bursts  bool // Calls fail during a stall.
	outages bool // All instances fail together for 2 s, on average every 100 s.
	cold    bool // The new instances are five times slower in their first 15 s.

	notFound float64 // the share of the calls that get 404 at any version

	excess, slowdown float64 // of a bad version: the further share that fails, and the factor of the latency
}

// episodes are random periods. They begin every 100 s on average.
type episodes struct{ begin, length float64 }

// left returns the seconds until the current episode ends, or 0. The time must not go back.
func (e *episodes) left(random *rand.Rand, now float64) float64 {
	for now >= e.begin+e.length {
		e.begin += e.length + 100*random.ExpFloat64()
	}
	if now < e.begin {
		return 0
	}
	return e.begin + e.length - now
}

type simulation struct {
	scenario
	random  *rand.Rand
	age     time.Duration // at the last reading
	now     float64       // of the next call, in seconds
	stalled [8]episodes
	outage  episodes
	calls   float64 // at the new version
}

// call makes one call, and adds it to a report.
func (s *simulation) call(share float64, report *reading) {
	group, latencies, instance := &report.tries.rest, &report.latencies.rest, 2+s.random.IntN(6)
	latency, failed := 0.020*math.Exp(s.random.NormFloat64()/2), s.failed
	if 100*s.random.Float64() < share {
		s.calls++
		group, latencies, instance = &report.tries.canary, &report.latencies.canary, s.random.IntN(2)
		latency, failed = latency*cmp.Or(s.slowdown, 1), failed+s.excess
		if s.cold && s.now < 15 {
			latency *= 5
		}
	}
	stall := s.stalled[instance].left(s.random, s.now)
	if s.stalls {
		latency += stall
	}
	group.count++
	if s.random.Float64() < failed || (s.bursts && stall > 0) || (s.outages && s.outage.left(s.random, s.now) > 0) {
		group.failed++
	} else if s.notFound > 0 && s.random.Float64() < s.notFound {
		group.clientErrors++
	} else {
		group.successful++
		latencies[callreport.BucketOf(time.Duration(latency*float64(time.Second)))]++
	}
}

// isPromoted runs one rollout.
func (s *simulation) isPromoted() bool {
	r := &registry.Rollout{Version: "new"}
	r.RolloutSettings = registry.RolloutSettings{MinCalls: s.minCalls}.WithDefaults()
	s.now = s.random.ExpFloat64() / s.rate
	for _, r.Share = range r.Plan() {
		r.Step++
		present := newStep(&registry.Policy{Rollout: r, Split: registry.Split{"new": r.Share}})
		if s.runStep(present) != fsm.Proceed {
			return false
		}
		r.Canary, r.Rest = present.figures()
	}
	return true
}

// runStep returns the action that ends a step.
func (s *simulation) runStep(present *step) fsm.RolloutAction {
	var reported, late reading
	for {
		reported, late = late, reading{}
		reported.healthyCanaries, reported.healthyRest = 2, 6
		s.age += readInterval
		for end := s.age.Seconds(); s.now < end; s.now += s.random.ExpFloat64() / s.rate {
			if lastReport := end - float64(s.random.IntN(4))*readInterval.Seconds()/4; s.now < lastReport {
				s.call(present.rollout.Share, &reported)
			} else {
				s.call(present.rollout.Share, &late)
			}
		}
		present.add(&reported)
		if d := present.decide(s.age); d.action != fsm.Wait {
			return d.action
		}
	}
}

// run returns how many rollouts have gone back.
// It prints that, with the medians of their time and of the calls at the new version.
func (sc scenario) run(name string, rollouts int) (back int) {
	var seconds, calls []float64
	for n := range rollouts {
		s := simulation{
			scenario: sc, random: rand.New(rand.NewPCG(uint64(n), uint64(sc.rate))), outage: episodes{-2, 2},
		}
		for i := range s.stalled {
			s.stalled[i] = episodes{-0.5, 0.5}
		}
		if !s.isPromoted() {
			back++
		}
		seconds, calls = append(seconds, s.age.Seconds()), append(calls, s.calls)
	}
	slices.Sort(seconds)
	slices.Sort(calls)
	fmt.Printf("%5g calls/s, %3g%% fail, %-22s %4d of %d went back; median %4.0f s, %6.0f calls\n",
		sc.rate, 100*sc.failed, name+":", back, rollouts, seconds[rollouts/2], calls[rollouts/2])
	return back
}

// TestSimulation has fixed seeds. `scripts/long.sh rollouts` runs it with 1,000 rollouts for each scenario, and with
// more rates.
func TestSimulation(t *testing.T) {
	testutil.SkipSlowWithRace(t)
	rollouts := int(testutil.EnvNumber(t, "MUSTER_SIMULATED_ROLLOUTS", 0))
	rates := []float64{0.2, 1, 10, 100, 1000}
	failures := []float64{0, 0.005, 0.05}
	if rollouts == 0 {
		rollouts, rates, failures = testutil.ShortOr(4, 20), []float64{0.2, 100}, []float64{0.005}
	}
	for _, test := range []struct {
		name string
		scenario
		minBack, maxBack int // percent
	}{
		{"steady", scenario{}, 0, 1},
		{"stalls, cold start", scenario{stalls: true, cold: true}, 0, 1},
		{"common outages", scenario{stalls: true, outages: true}, 0, 1},
		{"bursts of failures", scenario{stalls: true, cold: true, bursts: true}, 0, 1},
		// At 0.2 calls a second, the successful calls alone take two thirds of --max-wait.
		{"a third gets 404", scenario{stalls: true, notFound: 0.3}, 0, 2},
		{"2% more fail", scenario{stalls: true, excess: 0.02}, 0, 100}, // only to show the limits
		{"2% more, 1,000 calls", scenario{stalls: true, excess: 0.02, minCalls: 1000}, 0, 100},
		{"10% more fail", scenario{stalls: true, excess: 0.1}, 99, 100},
		{"all fail", scenario{stalls: true, excess: 1}, 100, 100},
		{"three times slower", scenario{stalls: true, slowdown: 3}, 100, 100},
	} {
		for _, test.rate = range rates {
			t.Run(fmt.Sprintf("%s/rate=%g", test.name, test.rate), func(t *testing.T) {
				for _, test.failed = range failures {
					back := test.run(test.name, rollouts)
					if 100*back < test.minBack*rollouts || 100*back > test.maxBack*rollouts {
						t.Errorf("%d of %d went back, want %d to %d%%", back, rollouts, test.minBack, test.maxBack)
					}
				}
			})
		}
	}
}
