package lb

import (
	"cmp"
	"sort"

	"github.com/musterhq/muster/registry"
)

func (e *endpoint) weight() float64 {
	return float64(cmp.Or(max(0, e.instance.Load().Weight), registry.DefaultWeight))
}

// shares divides the numbers from 0 to 1 among endpoints, in proportion to their weights.
type shares struct {
	endpoints []*endpoint
	sums      []float64 // of the weights, up to and including each endpoint
}

func newShares(endpoints []*endpoint) shares {
	sums, sum := make([]float64, len(endpoints)), 0.0
	for i, e := range endpoints {
		sum += e.weight()
		sums[i] = sum
	}
	return shares{endpoints, sums}
}

// indexAt returns the index of the endpoint whose share contains a number from 0 to 1.
func (s *shares) indexAt(point float64) int {
	return sort.SearchFloat64s(s.sums, point*s.sums[len(s.sums)-1])
}
