package rollout

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
)

// The limits of the comparison. They were chosen with simulation_test.go; decision 34 has the
// reasons.
const (
	// windowTries is how many tries both groups need in a window.
	windowTries = 20

	// A version fails more than the rest if the difference is at least minExcess, and chance
	// explains it with less than rollbackChance. With less than waitChance, the step waits for more
	// tries.
	minExcess      = 0.01
	rollbackChance = 1e-4
	waitChance     = 0.05

	// A burst of failures can hit any instance. So a rollback ignores the worse half of the
	// windows, within these limits.
	minIgnoredWindows, maxIgnoredWindows = 4, 8

	// A version is broken if it fails brokenExcess more than the rest in brokenReadings in a row;
	// see [comparison.broken].
	brokenExcess   = 0.5
	brokenReadings = 3

	// A version is slow if it takes more than slowFactor times as long as the rest, and at least
	// minSlowdown more, in slowWindows in a row.
	slowFactor  = 2
	minSlowdown = registry.Duration(5 * time.Millisecond)
	slowWindows = 6
)

// tries describes the tries of a group.
type tries struct {
	count, failed float64
	clientErrors  float64                       // with a status such as 404
	latencies     map[registry.Duration]float64 // the number of tries, by the upper bound of their bucket
}

// add adds other tries, or subtracts them if sign is -1.
func (t *tries) add(other tries, sign float64) {
	t.count += sign * other.count
	t.failed += sign * other.failed
	t.clientErrors += sign * other.clientErrors
	if t.latencies == nil {
		t.latencies = map[registry.Duration]float64{}
	}
	for upTo, count := range other.latencies {
		t.latencies[upTo] += sign * count
	}
}

func (t *tries) failedShare() float64 { return t.failed / max(t.count, 1) }

func (t *tries) String() string {
	text := fmt.Sprintf("%.0f calls, %.0f failed", t.count, t.failed)
	if t.clientErrors > 0 {
		text += fmt.Sprintf(", %.0f with 4xx", t.clientErrors)
	}
	if p99 := t.quantile(0.99); p99 > 0 {
		text += ", p99 " + p99.String()
	}
	return text
}

// quantile returns the latency that a share of the tries does not exceed, or 0 if none was
// measured.
func (t *tries) quantile(share float64) registry.Duration {
	var all, below float64
	for _, count := range t.latencies {
		all += count
	}
	for _, upTo := range slices.Sorted(maps.Keys(t.latencies)) {
		if below += t.latencies[upTo]; below > 0 && below >= share*all {
			return upTo
		}
	}
	return 0
}

// groups has the tries of the new version, and those of all others in the same time.
type groups struct{ version, rest tries }

func (g *groups) add(other groups) {
	g.version.add(other.version, 1)
	g.rest.add(other.rest, 1)
}

func sumOf(list []groups) *groups {
	var sum groups
	for _, g := range list {
		sum.add(g)
	}
	return &sum
}

func (g *groups) fewestTries() float64 { return min(g.version.count, g.rest.count) }

func (g *groups) excessFailures() float64 { return g.version.failedShare() - g.rest.failedShare() }

// failsMore reports whether the version fails more than the rest, and chance explains that with
// less than a probability. If both were equally good, the version's part of all failures would be
// binomial, with its share of the tries.
func (g *groups) failsMore(chance float64) bool {
	allFailed := g.version.failed + g.rest.failed
	shareOfTries := g.version.count / (g.version.count + g.rest.count)
	return g.rest.count > 0 && g.excessFailures() >= minExcess &&
		binomialTail(g.version.failed, allFailed, shareOfTries) < chance
}

func (g *groups) failures() string {
	return fmt.Sprintf("%.0f of its last %.0f calls have failed (%s), and %.0f of the rest's %.0f (%s)",
		g.version.failed, g.version.count, api.Percent(g.version.failedShare()),
		g.rest.failed, g.rest.count, api.Percent(g.rest.failedShare()))
}

// binomialTail returns the probability of at least k hits in n trials that each hit with the
// probability p. k must be above n times p.
func binomialTail(k, n, p float64) (sum float64) {
	logFactorial := func(x float64) float64 {
		result, _ := math.Lgamma(x + 1)
		return result
	}
	exactly := math.Exp(logFactorial(n) - logFactorial(k) - logFactorial(n-k) + k*math.Log(p) + (n-k)*math.Log1p(-p))
	for ; exactly > sum*1e-9; k++ { // The terms only become smaller.
		sum += exactly
		exactly *= (n - k) / (k + 1) * p / (1 - p)
	}
	return sum
}

// slowness says how the version is slower than the rest, or returns "".
func (g *groups) slowness() string {
	for _, q := range []struct {
		name  string
		share float64
	}{{"median", 0.5}, {"p90", 0.9}} {
		version, rest := g.version.quantile(q.share), g.rest.quantile(q.share)
		if rest > 0 && version > slowFactor*rest && version >= rest+minSlowdown {
			return fmt.Sprintf("its %s latency is %s, and that of the rest is %s", q.name, version, rest)
		}
	}
	return ""
}

// comparison compares the new version with the rest during one step.
type comparison struct {
	minCalls int

	total   groups
	windows []groups // the complete ones; each has one or more readings
	open    groups   // the tries after them
	slow    int      // how many of the last windows were slow

	// broken has the last readings in which the version has failed most of its tries. That opens
	// the circuit breakers of its callers. Then it gets so few tries that it completes no window,
	// and its total hardly changes.
	broken []groups
}

// add adds the tries that were reported since the last reading.
func (c *comparison) add(reading groups) {
	unsuccessful := reading // A version that responds to everything with 404 or 401 is broken too.
	unsuccessful.version.failed += reading.version.clientErrors
	unsuccessful.rest.failed += reading.rest.clientErrors
	if unsuccessful.excessFailures() > brokenExcess {
		c.broken = append(c.broken, unsuccessful)
	} else if reading.version.count > 0 {
		c.broken = nil
	}
	c.total.add(reading)
	if c.open.add(reading); c.open.fewestTries() < float64(min(windowTries, c.minCalls)) {
		return
	}
	if c.slow++; c.open.slowness() == "" {
		c.slow = 0
	}
	c.windows = append(c.windows, c.open)
	c.open = groups{}
}

// reasonToGoBack says why the version must go back, or returns "".
func (c *comparison) reasonToGoBack() string {
	switch broken := sumOf(c.broken); {
	case len(c.broken) >= brokenReadings && broken.failsMore(rollbackChance):
		return broken.failures()
	case c.total.failsMore(rollbackChance) && c.withoutBursts().failsMore(waitChance):
		return c.total.failures()
	case c.slow >= slowWindows:
		return fmt.Sprintf("it was slow %d times in a row: %s", c.slow, c.lastWindow().slowness())
	}
	return ""
}

func (c *comparison) lastWindow() *groups { return &c.windows[len(c.windows)-1] }

// withoutBursts returns the tries without the windows in which the version did worst.
func (c *comparison) withoutBursts() *groups {
	ignored := min(max((len(c.windows)+1)/2, minIgnoredWindows), maxIgnoredWindows, len(c.windows))
	worstFirst := func(a, b groups) int { return cmp.Compare(b.excessFailures(), a.excessFailures()) }
	return sumOf(slices.SortedFunc(slices.Values(c.windows), worstFirst)[ignored:])
}

// reasonToWait says why the step can't end yet, or returns "".
func (c *comparison) reasonToWait() string {
	switch {
	case c.total.fewestTries() < float64(c.minCalls):
		return fmt.Sprintf("too few calls, both groups need %d", c.minCalls)
	case c.total.failsMore(waitChance) || c.lastWindow().failsMore(waitChance) || len(c.broken) > 0:
		return "the version has failed more than the rest, and further calls must show whether that lasts"
	case c.slow > 0:
		return "the version may be slow: " + c.lastWindow().slowness()
	case c.open.version.count+c.open.rest.count > 0: // The version may have stopped accepting calls.
		return "too few recent calls"
	}
	return ""
}

// counters remembers the last figures of the nodes' counters, by ID.
type counters map[string]tries

// newTries returns what the counters have gained since they were last seen.
// So no try counts twice, even if a node misses a reading.
func (seen counters) newTries(version string, now []api.TryCounter) (gained groups) {
	for _, counter := range now {
		all := tries{count: float64(counter.Count), latencies: map[registry.Duration]float64{}}
		if counter.Result.Failed() {
			all.failed = all.count
		} else if counter.Result == api.ResultClientError {
			all.clientErrors = all.count
		}
		for _, bucket := range counter.Latencies {
			all.latencies[bucket.UpTo] = float64(bucket.Count)
		}
		group := &gained.rest
		if counter.Version == version {
			group = &gained.version
		}
		group.add(all, 1)
		group.add(seen[counter.ID], -1)
		seen[counter.ID] = all
	}
	return gained
}
