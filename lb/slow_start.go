package lb

import (
	"cmp"
	"math"
	"time"

	"github.com/musterhq/muster/registry"
)

// weight returns the current weight, which is reduced during slow start.
func (e *endpoint) weight() float64 { return math.Float64frombits(e.weightBits.Load()) }

// slowStartFactor returns the current weight as a fraction of the configured one, for strategies that ignore weights.
func (e *endpoint) slowStartFactor() float64 { return e.weight() / configuredWeight(e.instance.Load()) }

func configuredWeight(i *registry.Instance) float64 {
	return float64(cmp.Or(max(0, i.Weight), registry.DefaultWeight))
}

const (
	minSlowStartFactor = 0.1
	slowStartSteps     = 50 // how often the weight changes during slow start
)

// updateWeight sets the current weight. It ends the slow start if its window has passed.
func (e *endpoint) updateWeight(now time.Duration, o *options) {
	factor := 1.0
	if e.slowStartBegan > 0 {
		progress := (now - e.slowStartBegan).Seconds() / o.slowStart.Seconds()
		if progress >= 1 {
			e.slowStartBegan = 0
		} else {
			factor = max(minSlowStartFactor, math.Pow(progress, 1/o.aggression))
		}
	}
	e.weightBits.Store(math.Float64bits(configuredWeight(e.instance.Load()) * factor))
}
