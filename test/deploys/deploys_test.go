package deploys

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/testutil"
)

// scenario is a deploy of a new version beside the working version 1.
type scenario struct {
	machines int
	duration time.Duration // of the rollout
	build    build
	loop     loop
	callers  callers
	faults   map[faultKind]time.Duration // when each begins, from the start of the deploy
}

// build is what is wrong with the new version.
type build string

const (
	good         build = "good"
	failing      build = "failing"       // It responds with 500, or resets each connection.
	emptyVersion build = "empty version" // It is failing too.
	unreachable  build = "unreachable"   // It has lost the tag or the mutual TLS that its callers need.
)

func oneOf[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

func between(random *rand.Rand, low, high int) time.Duration {
	return time.Duration(low*1000+random.IntN((high-low)*1000)) * time.Millisecond
}

func newScenario(random *rand.Rand) scenario {
	s := scenario{
		machines: 2 + random.IntN(3),
		duration: oneOf(random, 40*time.Second, time.Minute),
		build:    oneOf(random, good, good, good, good, failing, failing, failing, emptyVersion, unreachable),
		loop:     oneOf(random, inPlace, sideBySide, maintenance, staleEntries, impatient),
		callers:  oneOf(random, many, many, few, sticky, tcp, tcp, nobody),
		faults:   map[faultKind]time.Duration{},
	}
	if s.loop == impatient {
		s.machines++
		s.duration = 2 * time.Minute // The tool acts during the first step.
	}
	for range random.IntN(4) {
		s.faults[oneOf(random, faultKinds...)] = between(random, 0, oneOf(random, 1, 30, 90))
	}
	return s
}

// outcome is what has become of a scenario.
type outcome struct {
	isDeployed bool
	verdict    string
}

// tally adds up the scenarios. It is safe for concurrent use.
type tally struct {
	mu       sync.Mutex
	verdicts map[string]int
	stuck    int // good versions that need an operator, apart from those with sticky users
}

func (s scenario) mustBeDeployed() bool { return s.build == good && s.callers != sticky }

// TestDeploys runs the scenarios from the number MUSTER_FIRST_DEPLOY on, until the first failure. A number fixes the
// scenario, but not the choices of the load balancer. `scripts/long.sh deploys` runs 10,000.
func TestDeploys(t *testing.T) {
	first := testutil.EnvNumber(t, "MUSTER_FIRST_DEPLOY", 0)
	end := first + testutil.EnvNumber(t, "MUSTER_DEPLOYS", 60)
	randomOf := func(number uint64) *rand.Rand { return rand.New(rand.NewPCG(number, 0)) }
	goodVersions := 0
	for number := first; number < end; number++ {
		if newScenario(randomOf(number)).mustBeDeployed() {
			goodVersions++
		}
	}
	maxStuck := max(goodVersions/100, 1)

	all := tally{verdicts: map[string]int{}}
	var next atomic.Uint64
	next.Store(first)
	var workers sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for number := next.Add(1) - 1; number < end && !t.Failed(); number = next.Add(1) - 1 {
				t.Run(fmt.Sprint(number), func(t *testing.T) { all.run(t, randomOf(number), maxStuck) })
			}
		})
	}
	workers.Wait()

	var lines []string
	for _, name := range slices.Sorted(maps.Keys(all.verdicts)) {
		lines = append(lines, fmt.Sprintf("%6d %s", all.verdicts[name], name))
	}
	t.Logf("%d of %d good versions without sticky users needed an operator\n%s",
		all.stuck, goodVersions, strings.Join(lines, "\n"))
}

func (all *tally) run(t *testing.T, random *rand.Rand, maxStuck int) {
	s := newScenario(random)
	var o outcome
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, s, random)
		o = w.run()
		if t.Failed() || (s.mustBeDeployed() && !o.isDeployed) {
			t.Log(w.history())
		}
	})

	all.mu.Lock()
	defer all.mu.Unlock()
	all.verdicts[fmt.Sprintf("%s: %s", s.build, o.verdict)]++
	if s.mustBeDeployed() && !o.isDeployed {
		if all.stuck++; all.stuck > maxStuck {
			t.Errorf("%d good versions need an operator, want at most %d", all.stuck, maxStuck)
		}
	}
}
