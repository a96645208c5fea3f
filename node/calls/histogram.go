package calls

import (
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/registry"
)

// histogram counts latencies. It stores only the buckets from the lowest latency to the highest.
// A count has only 32 bits, which is exact enough for a percentile.
type histogram struct {
	First  uint8     `json:"first"` // the bucket of Counts[0]
	Counts []float32 `json:"counts"`
}

func histogramOf(buckets []api.LatencyBucket) histogram {
	var counts [callreport.NumBuckets]float32
	first := callreport.NumBuckets
	end := 0
	for _, b := range buckets {
		n := callreport.BucketOf(time.Duration(b.UpTo))
		counts[n] += float32(b.Count)
		first = min(first, n)
		end = max(end, n+1)
	}
	if end == 0 {
		return histogram{}
	}
	return histogram{First: uint8(first), Counts: counts[first:end]} //nolint:gosec // There are fewer than 256 buckets.
}

func (h *histogram) end() int { return int(h.First) + len(h.Counts) }

// add adds a share of another histogram, from 0 to 1. The two share no memory afterwards.
func (h *histogram) add(other *histogram, share float64) {
	if len(other.Counts) == 0 {
		return
	}
	if len(h.Counts) == 0 {
		h.First = other.First
	}

	first := min(h.First, other.First)
	end := max(h.end(), other.end())
	if first < h.First || end > h.end() {
		counts := make([]float32, end-int(first))
		copy(counts[h.First-first:], h.Counts)
		h.First = first
		h.Counts = counts
	}

	for n, count := range other.Counts {
		h.Counts[int(other.First-h.First)+n] += count * float32(share)
	}
}

// p99 returns the upper bound of the bucket with the 99th percentile, or 0 if no latency was
// measured.
func (h *histogram) p99() registry.Duration {
	// The percentile lies in the highest bucket that, with all buckets above it, holds more than 1%
	// of the latencies. The margin keeps rounding errors from turning exactly 1% into more.
	const roundingMargin = 1.0001

	var total, above float64
	for _, count := range h.Counts {
		total += float64(count)
	}
	for n, count := range slices.Backward(h.Counts) {
		above += float64(count)
		exceedsOnePercent := above*100 > total*roundingMargin
		if exceedsOnePercent {
			return registry.Duration(callreport.UpperBound(min(int(h.First)+n, callreport.NumBuckets-1)))
		}
	}
	return 0
}
