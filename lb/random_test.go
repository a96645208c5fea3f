package lb

import (
	"math"
	"math/rand/v2"
	"testing"
	"unsafe"

	"pgregory.net/rapid"
)

func TestEndpointsShareNoCacheLine(t *testing.T) {
	const line = 64
	if size := unsafe.Sizeof(endpoint{}); size%line != 0 {
		t.Errorf("an endpoint has %d bytes, want a multiple of %d", size, line)
	}
	if offset := unsafe.Offsetof(endpoint{}.id); offset != line {
		t.Errorf("the fields that strategies read have %d bytes", offset)
	}
}

// TestSamplerIsFairAndDrawsNoIndexTwice also checks that all indexes are in the list.
func TestSamplerIsFairAndDrawsNoIndexTwice(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		count, length := rapid.IntRange(1, 16).Draw(t, "count"), rapid.IntRange(1, 40).Draw(t, "length")
		source := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0))
		s := newSampler(count, length)
		drawn := make([]int, length)
		const samples = 4000
		for range samples {
			random := source.Uint64()
			first := below(uint32(length), random)
			seen := map[uint32]bool{}
			for n, index := 1, first; ; n++ {
				if seen[index] {
					t.Fatalf("index %d is drawn twice", index)
				}
				seen[index] = true
				drawn[index]++
				if n == s.count {
					break
				}
				index, random = s.next(first, n, random)
			}
		}
		fair := float64(samples*min(count, length)) / float64(length)
		for index, n := range drawn {
			if off := float64(n) - fair; off*off > 49*fair {
				t.Errorf("index %d is drawn %d times, want about %.0f", index, n, fair)
			}
		}
	})
}

// TestAliasTableFollowsWeights adds up the shares of all slots, so no random numbers are involved.
func TestAliasTableFollowsWeights(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		weights := rapid.SliceOfN(rapid.Float64Range(0.1, 1000), 1, 300).Draw(t, "weights")
		var endpoints []*endpoint
		total := 0.0
		for _, w := range weights {
			e := &endpoint{}
			e.weightBits.Store(math.Float64bits(w))
			endpoints, total = append(endpoints, e), total+w
		}
		slots := make([]float64, len(weights))
		for i, s := range newAliasTable(endpoints, (*endpoint).weight) {
			slots[i] += float64(s.own) / (1 << 32)
			slots[s.alias] += 1 - float64(s.own)/(1<<32)
		}
		for i, w := range weights {
			if want := w / total * float64(len(weights)); math.Abs(slots[i]-want) > 1e-6 {
				t.Errorf("index %d with weight %v has %v slots, want %v", i, w, slots[i], want)
			}
		}
	})
}

func TestAliasTableDraw(t *testing.T) {
	table := aliasTable{{own: 1 << 31, alias: 3}, {own: math.MaxUint32, alias: 1}, {own: 0, alias: 1}, {own: math.MaxUint32, alias: 3}}
	const quarter = 1 << 62
	for random, want := range map[uint64]uint32{
		0: 0, quarter/2 - 1: 0, quarter / 2: 3, quarter - 1: 3,
		quarter: 1, 2*quarter - 1: 1,
		2 * quarter: 1, 3*quarter - 1: 1,
		3 * quarter: 3, math.MaxUint64: 3,
	} {
		if got := table.draw(random); got != want {
			t.Errorf("draw(%#x) = %d, want %d", random, got, want)
		}
	}
}
