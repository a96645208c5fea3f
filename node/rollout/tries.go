package rollout

import (
	"math"
	"time"

	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/registry"
)

// tries counts the first tries of the calls to a group.
type tries struct {
	count        float64 // includes canceled tries, which are in no other field
	successful   float64
	failed       float64
	clientErrors float64 // with a status such as 404
}

func (t tries) plus(other tries) tries {
	t.count += other.count
	t.successful += other.successful
	t.failed += other.failed
	t.clientErrors += other.clientErrors
	return t
}

func (t tries) figures() registry.RolloutFigures {
	return registry.RolloutFigures{
		Calls:        uint64(t.count),
		Successful:   uint64(t.successful),
		Failed:       uint64(t.failed),
		ClientErrors: uint64(t.clientErrors),
	}
}

func (t tries) failedShare() float64 { return t.failed / max(t.count, 1) }

// groups has the tries of both groups in the same time.
type groups struct{ canary, rest tries }

func (g groups) plus(other groups) groups {
	return groups{canary: g.canary.plus(other.canary), rest: g.rest.plus(other.rest)}
}

func (g groups) count() float64 { return g.canary.count + g.rest.count }

// swapped lets the tests ask whether the rest is worse than the canary.
func (g groups) swapped() groups { return groups{canary: g.rest, rest: g.canary} }

// withClientErrors counts the responses with 4xx as failures too.
func (g groups) withClientErrors() groups {
	g.canary.failed += g.canary.clientErrors
	g.rest.failed += g.rest.clientErrors
	return g
}

// excess returns by how much the canary's share of failures exceeds the rest's, from -1 to 1.
func (g groups) excess() float64 { return g.canary.failedShare() - g.rest.failedShare() }

// failsMore reports whether the excess is at least minExcess, and has a p-value below maxP. If both
// groups were equally good, the canary's part of all failures would be binomial, with its share of
// the tries (Przyborowski and Wilenski, 1940).
func (g groups) failsMore(minExcess, maxP float64) bool {
	hasExcess := g.excess() > 0 && g.excess() >= minExcess
	if !hasExcess || g.rest.count == 0 {
		return false
	}
	allFailed := g.canary.failed + g.rest.failed
	return binomialTail(g.canary.failed, allFailed, g.canary.count/g.count()) < maxP
}

// reason returns the reason for a verdict that follows from these tries.
func (g groups) reason(code registry.RolloutReasonCode) registry.RolloutReason {
	return registry.RolloutReason{Code: code, Canary: g.canary.figures(), Rest: g.rest.figures()}
}

// binomialTail returns the probability of at least k hits in n trials that each hit with the
// probability p. k must be above n times p.
func binomialTail(k, n, p float64) (sum float64) {
	// A caller can report any numbers, and the loop needs several times the square root of n.
	const maxTrials = 1e9
	if n > maxTrials {
		k = math.Ceil(k / n * maxTrials)
		n = maxTrials
	}
	logFactorial := func(x float64) float64 {
		result, _ := math.Lgamma(x + 1)
		return result
	}
	logCombinations := logFactorial(n) - logFactorial(k) - logFactorial(n-k)
	exactly := math.Exp(logCombinations + k*math.Log(p) + (n-k)*math.Log1p(-p))
	for ; exactly > sum*1e-9; k++ { // The terms only become smaller.
		sum += exactly
		exactly *= (n - k) / (k + 1) * p / (1 - p)
	}
	return sum
}

// histogram counts tries by the bucket of their latency.
type histogram [callreport.NumBuckets]float64

// The quantiles that a rollout compares.
const (
	median = 0.5
	p90    = 0.9
)

// quantile returns the latency that a share of the tries does not exceed, or 0 if there are none.
func (h *histogram) quantile(share float64) registry.Duration {
	var all, below float64
	for _, count := range h {
		all += count
	}
	for bucket, count := range h {
		below += count
		if below > 0 && below >= share*all {
			return registry.Duration(callreport.UpperBound(bucket))
		}
	}
	return 0
}

// latencies has the latencies of both groups in the same time.
type latencies struct{ canary, rest histogram }

func (l *latencies) add(other *latencies) {
	for bucket := range l.canary {
		l.canary[bucket] += other.canary[bucket]
		l.rest[bucket] += other.rest[bucket]
	}
}

// The canary is slow if it takes more than slowFactor times as long as the rest, and at least
// minSlowdown more.
const (
	slowFactor  = 2
	minSlowdown = registry.Duration(5 * time.Millisecond)
)

func (l *latencies) isSlowAt(quantile float64) bool {
	canary := l.canary.quantile(quantile)
	rest := l.rest.quantile(quantile)
	if rest == 0 {
		return false
	}
	return canary > slowFactor*rest && canary >= rest+minSlowdown
}

// slowness says how the canary is slower than the rest. Otherwise the reason has no code.
func (l *latencies) slowness() (reason registry.RolloutReason) {
	switch {
	case l.isSlowAt(median):
		reason.Code = registry.VerdictSlowMedian
	case l.isSlowAt(p90):
		reason.Code = registry.VerdictSlowP90
	default:
		return reason
	}
	reason.Canary = registry.RolloutFigures{Median: l.canary.quantile(median), P90: l.canary.quantile(p90)}
	reason.Rest = registry.RolloutFigures{Median: l.rest.quantile(median), P90: l.rest.quantile(p90)}
	return reason
}
