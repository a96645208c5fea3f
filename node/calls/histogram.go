package calls

import (
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/registry"
)

// histogram counts latencies. It stores only the buckets from the lowest latency to the highest.
// 32 bits are exact enough for a percentile.
type histogram struct {
	First  uint8     `json:"first"` // the bucket of Counts[0]
	Counts []float32 `json:"counts"`
}

func histogramOf(buckets []api.LatencyBucket) histogram {
	var counts [callreport.NumBuckets]float32
	first, end := callreport.NumBuckets, 0
	for _, b := range buckets {
		n := callreport.BucketOf(time.Duration(b.UpTo))
		counts[n] += float32(b.Count)
		first, end = min(first, n), max(end, n+1)
	}
	if end == 0 {
		return histogram{}
	}
	return histogram{uint8(first), counts[first:end]} //nolint:gosec // There are fewer than 256 buckets.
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
	if first, end := min(h.First, other.First), max(h.end(), other.end()); first < h.First || end > h.end() {
		counts := make([]float32, end-int(first))
		copy(counts[h.First-first:], h.Counts)
		h.First, h.Counts = first, counts
	}
	for n, count := range other.Counts {
		h.Counts[int(other.First-h.First)+n] += count * float32(share)
	}
}

// p99 returns the upper bound of the bucket with the 99th percentile, or 0 if no latency was measured.
func (h *histogram) p99() registry.Duration {
	var total, above float64
	for _, count := range h.Counts {
		total += float64(count)
	}
	for n, count := range slices.Backward(h.Counts) {
		if above += float64(count); above*100 > total*1.0001 { // Exactly 1% is not enough, even after rounding errors.
			return registry.Duration(callreport.UpperBound(min(int(h.First)+n, callreport.NumBuckets-1)))
		}
	}
	return 0
}
