package lb

import (
	"cmp"
	"maps"
	"slices"
	"sort"

	"github.com/musterhq/muster/registry"
)

func weightOf(i *registry.Instance) float64 {
	return float64(cmp.Or(max(0, i.Weight), registry.DefaultWeight))
}

func (e *endpoint) weight() float64 { return weightOf(e.instance.Load()) }

func (s *endpointSet) byWeight() map[float64]*endpointSet {
	return s.by(criterion{name: "weight"}, func(m *member) float64 { return weightOf(m.instance) })
}

// weight returns the sum of the weights.
func (s *endpointSet) weight() (sum float64) {
	for weight, part := range s.byWeight() {
		sum += weight * float64(len(part.endpoints))
	}
	return sum
}

// shares divides the numbers from 0 to 1 among endpoints, in proportion to their weights.
type shares struct {
	endpoints []*endpoint   // sorted by weight, and then by ID
	classes   []weightClass // sorted by weight
	total     float64       // of all weights
}

// weightClass is the range of [shares.endpoints] that has one weight.
type weightClass struct {
	weight     float64
	start, end int
	before     float64 // the sum of the weights before start
}

func newShares(set *endpointSet) shares {
	s := shares{endpoints: set.endpoints}
	parts := set.byWeight()
	var lists [][]*endpoint
	start := 0
	for _, weight := range slices.Sorted(maps.Keys(parts)) {
		list := parts[weight].endpoints
		lists = append(lists, list)
		s.classes = append(s.classes, weightClass{weight, start, start + len(list), s.total})
		s.total += weight * float64(len(list))
		start += len(list)
	}
	if len(lists) > 1 {
		s.endpoints = slices.Concat(lists...)
	}
	return s
}

// indexAt returns the index of the endpoint whose share contains a number from 0 to 1.
func (s *shares) indexAt(point float64) int {
	sum := point * s.total
	next := sort.Search(len(s.classes), func(n int) bool { return s.classes[n].before > sum })
	c := &s.classes[next-1]
	return min(c.start+int((sum-c.before)/c.weight), c.end-1)
}

// withWeight returns the endpoints that had a weight when the shares were made.
func (s *shares) withWeight(weight float64) []*endpoint {
	n := sort.Search(len(s.classes), func(n int) bool { return s.classes[n].weight >= weight })
	if n == len(s.classes) || s.classes[n].weight != weight {
		return nil
	}
	return s.endpoints[s.classes[n].start:s.classes[n].end]
}
