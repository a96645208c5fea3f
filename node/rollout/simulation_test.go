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

// scenario is a service with three old instances and a new one, and a rollout of the default duration. Its calls
// arrive at random, and their latency is log-normal, with a median of 20 ms. Four callers report every 5 s, each at
// its own time.
type scenario struct {
	rate float64 // calls per second

	// These affect both versions.
	failed     float64 // the share of the calls that fail
	notFound   float64 // the share that gets 404
	longPolls  float64 // the share that gets no response for a long time
	slowRoutes float64 // the share that takes ten times as long
	pauses     bool    // Each instance pauses for 0.5 s, on average every 100 s.
	bursts     bool    // Calls fail during a pause.
	blips      bool    // All instances fail together for 2 s, on average every 100 s.
	outage     bool    // All instances fail together once, for 10 to 80 s.

	// These affect only the new version.
	cold     bool    // It is five times slower in its first 55 s.
	excess   float64 // the further share that fails
	hanging  float64 // the further share that gets no response
	slowdown float64 // the factor of the latency
}

const simulatedInstances = 4 // The first one is the canary.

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

// simulation is one rollout. Its times are in seconds.
type simulation struct {
	scenario
	random   *rand.Rand
	readings []reading // what the leader will get at each reading

	paused                 [simulatedInstances]episodes
	blip                   episodes
	outageBegin, outageEnd float64

	seconds            float64 // until the verdict
	calls, outageCalls float64 // at the canary
}

func newSimulation(sc scenario, seed int) *simulation {
	s := &simulation{scenario: sc, random: rand.New(rand.NewPCG(uint64(seed), uint64(10*sc.rate)))}
	s.blip = episodes{-2, 2}
	s.readings = make([]reading, 4*registry.DefaultRolloutDuration/readInterval)
	for n := range s.paused {
		s.paused[n] = episodes{-0.5, 0.5}
	}
	if sc.outage {
		s.outageBegin = s.random.Float64() * registry.DefaultRolloutDuration.Seconds()
		s.outageEnd = s.outageBegin + 10 + 70*s.random.Float64()
	}
	return s
}

func (s *simulation) happens(probability float64) bool {
	return probability > 0 && s.random.Float64() < probability
}

// readingAt returns the reading that has a try which one of the callers has counted at a time.
func (s *simulation) readingAt(now float64) *reading {
	delay := float64(s.random.IntN(4)) / 4
	return &s.readings[int(now/readInterval.Seconds()+delay)]
}

// call makes one call while the canary has a share in percent.
func (s *simulation) call(now, share float64) {
	isCanary := s.happens(share / 100)
	inOutage := now >= s.outageBegin && now < s.outageEnd
	instance := 1 + s.random.IntN(simulatedInstances-1)
	latency, failed, stalled := 0.020*math.Exp(s.random.NormFloat64()/2), s.failed, s.longPolls
	if isCanary {
		instance = 0
		latency, failed, stalled = latency*cmp.Or(s.slowdown, 1), failed+s.excess, stalled+s.hanging
		if s.cold && now < 55 {
			latency *= 5
		}
		s.calls++
		if inOutage {
			s.outageCalls++
		}
	}
	if s.happens(s.slowRoutes) {
		latency *= 10
	}
	pause := s.paused[instance].left(s.random, now)
	if s.pauses {
		latency += pause
	}

	var try tries
	switch {
	case s.happens(stalled):
		try.stalled = 1
		latency = callreport.StallTime.Seconds() + 0.001
	case s.happens(failed), inOutage, s.bursts && pause > 0, s.blips && s.blip.left(s.random, now) > 0:
		try.failed = 1
	case s.happens(s.notFound):
		try.clientErrors = 1
	default:
		try.successful = 1
	}
	try.count = 1

	r := s.readingAt(now + latency)
	side, latencies := &r.tries.baseline, &r.latencies.baseline
	if isCanary {
		side, latencies = &r.tries.canary, &r.latencies.canary
	}
	*side = side.plus(try)
	latencies[callreport.BucketOf(time.Duration(latency*float64(time.Second)))] += try.successful
}

func (s *simulation) run() verdict {
	j := judge{duration: registry.DefaultRolloutDuration}
	canary := registry.Rollout{Cap: fsm.FirstStepCap}
	now := s.random.ExpFloat64() / s.rate
	for n := 0; ; n++ {
		share := canary.Share(1, simulatedInstances-1)
		for s.seconds += readInterval.Seconds(); now < s.seconds; now += s.random.ExpFloat64() / s.rate {
			s.call(now, share)
		}
		r := s.readings[n]
		r.canary, r.baselineHealthy, r.share, r.isComplete = healthy, true, share, true
		j.add(r)
		if v := j.decide(); v.state != "" {
			return v
		}
		if !j.wantsCap(canary.Cap > 0) {
			canary.Cap = 0
		}
	}
}

// passed returns the percentage of the rollouts that have accepted the version. It prints that, with the medians of
// their time and of the calls at the new version. It leaves out the rollouts in which an outage has hit at least half
// of the canary's calls.
func (sc scenario) passed(name string, rollouts int) float64 {
	var seconds, calls []float64
	accepted := 0
	codes := map[registry.RolloutReasonCode]int{}
	for seed := 0; len(seconds) < rollouts; seed++ {
		s := newSimulation(sc, seed)
		v := s.run()
		if s.outageCalls > 0 && s.outageCalls >= s.calls/2 {
			continue
		}
		if v.state.Accepted() {
			accepted++
		}
		codes[v.reason.Code]++
		seconds, calls = append(seconds, s.seconds), append(calls, s.calls)
	}
	slices.Sort(seconds)
	slices.Sort(calls)
	percent := 100 * float64(accepted) / float64(rollouts)
	fmt.Printf("%5g calls/s, %3g%% fail, %-20s %5.1f%% passed; median %3.0f s, %5.0f calls; %v\n",
		sc.rate, 100*sc.failed, name+":", percent, seconds[rollouts/2], calls[rollouts/2], codes)
	return percent
}

// TestSimulation has fixed seeds. `scripts/long.sh rollouts` runs it with 1,000 rollouts for each scenario, and with
// more rates.
func TestSimulation(t *testing.T) {
	testutil.SkipSlowWithRace(t)
	rollouts := int(testutil.EnvNumber(t, "MUSTER_SIMULATED_ROLLOUTS", 0))
	rates := []float64{0.2, 1, 3, 10, 100, 1000}
	failures := []float64{0, 0.005, 0.05}
	if rollouts == 0 {
		rollouts, rates, failures = testutil.ShortOr(4, 20), []float64{0.2, 100}, []float64{0.005}
	}

	// A limit applies from a rate on, because little traffic shows little.
	type limit struct{ fromRate, minPassed, maxPassed float64 }
	good, shownOnly := limit{0, 99, 100}, limit{0, 0, 100}
	for _, test := range []struct {
		name string
		scenario
		limit
	}{
		{"steady", scenario{}, good},
		{"pauses, warm-up", scenario{pauses: true, cold: true}, good},
		{"short outages", scenario{pauses: true, blips: true}, good},
		{"a long outage", scenario{pauses: true, outage: true}, good},
		{"bursts of failures", scenario{pauses: true, cold: true, bursts: true}, good},
		{"a third gets 404", scenario{pauses: true, notFound: 0.3}, good},
		{"long polls", scenario{pauses: true, longPolls: 0.3}, good},
		{"slow routes", scenario{pauses: true, slowRoutes: 0.45}, good},

		{"all fail", scenario{pauses: true, excess: 1}, limit{0, 0, 0}},
		{"all hang", scenario{pauses: true, hanging: 1}, limit{0, 0, 0}},
		{"a third hangs", scenario{pauses: true, hanging: 0.33}, limit{3, 0, 0}},
		{"three times slower", scenario{pauses: true, slowdown: 3}, limit{3, 0, 0}},
		{"10% more fail", scenario{pauses: true, excess: 0.1}, limit{10, 0, 0}},
		{"2% more fail", scenario{pauses: true, excess: 0.02}, shownOnly},
	} {
		for _, rate := range rates {
			t.Run(fmt.Sprintf("%s/rate=%g", test.name, rate), func(t *testing.T) {
				t.Parallel()
				sc := test.scenario
				sc.rate = rate
				for _, sc.failed = range failures {
					passed := sc.passed(test.name, rollouts)
					want := test.limit
					if sc.outage && rate < 1 && sc.failed > 0.01 {
						// The canary gets nine calls. If the outage hits four, one ordinary failure makes it most.
						want.minPassed = 98
					}
					if rate >= want.fromRate && (passed < want.minPassed || passed > want.maxPassed) {
						t.Errorf("%g%% passed, want %g to %g%%", passed, want.minPassed, want.maxPassed)
					}
				}
			})
		}
	}
}
