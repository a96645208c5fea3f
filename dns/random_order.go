package dns

import (
	"iter"
	"math/rand/v2"
	"sync"

	"github.com/musterhq/muster/node"
)

// endpoint has what a record says about an instance.
type endpoint struct {
	location
	weights node.Weights // only for SRV records
}

// location is what tells the records of an answer apart.
type location struct {
	address string // an IP address or a host name
	port    uint16 // only for SRV records
}

// deck holds endpoints from which answers are drawn at random. It is safe for concurrent use.
type deck struct {
	mu       sync.Mutex
	all      []endpoint // one for each instance, in the order that the last draw has left
	distinct []endpoint // one for each location; nil until a draw needs it
}

// draw yields each location once, in a random order. Its time depends on how many of them the
// caller takes. The deck is locked meanwhile.
//
// The first n draws are among the instances, so that an address with more instances comes first
// more often. Further draws are among the locations. Otherwise they would have to skip thousands of
// instances if these share a few addresses.
func (d *deck) draw(n int) iter.Seq[endpoint] {
	n = min(n, len(d.all))
	return func(yield func(endpoint) bool) {
		d.mu.Lock()
		defer d.mu.Unlock()
		drawn := make(map[location]bool, n)
		drawFrom := func(endpoints []endpoint, count int) (wantsMore bool) {
			for k := range count { // These are the first steps of a Fisher-Yates shuffle.
				other := k + rand.IntN(len(endpoints)-k)
				endpoints[k], endpoints[other] = endpoints[other], endpoints[k]
				if e := endpoints[k]; !drawn[e.location] {
					drawn[e.location] = true
					if !yield(e) {
						return false
					}
				}
			}
			return true
		}

		if !drawFrom(d.all, n) || n == len(d.all) {
			return
		}
		if d.distinct == nil {
			d.distinct = distinctLocations(d.all)
		}
		drawFrom(d.distinct, len(d.distinct))
	}
}

func distinctLocations(all []endpoint) (distinct []endpoint) {
	seen := map[location]bool{}
	for _, e := range all {
		if !seen[e.location] {
			seen[e.location] = true
			distinct = append(distinct, e)
		}
	}
	return distinct
}
