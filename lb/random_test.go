package lb

import (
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
