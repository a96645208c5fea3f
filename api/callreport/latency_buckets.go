package callreport

import (
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
)

// NumBuckets is the number of latency buckets.
const NumBuckets = 73

// bounds are the upper bounds of the latency buckets, from 100 µs to 100 s.
// Each is at most 25% above the one before.
var bounds = func() (b [NumBuckets]time.Duration) {
	decade := []int{100, 120, 150, 180, 220, 270, 330, 390, 470, 560, 680, 820}
	for n := range b {
		if n < len(decade) {
			b[n] = time.Duration(decade[n]) * time.Microsecond
		} else {
			b[n] = 10 * b[n-len(decade)]
		}
	}
	return b
}()

// BucketOf returns the bucket of a latency. The last bucket also has all higher latencies.
func BucketOf(latency time.Duration) int {
	n, _ := slices.BinarySearch(bounds[:NumBuckets-1], latency)
	return n
}

// UpperBound returns the highest latency of a bucket, which must be less than [NumBuckets].
func UpperBound(bucket int) time.Duration { return bounds[bucket] }

// BucketsOf returns the buckets that are not empty, in the form that a report uses.
func BucketsOf[T uint32 | uint64](latencies *[NumBuckets]T) (buckets []api.LatencyBucket) {
	for n, count := range latencies {
		if count > 0 {
			buckets = append(buckets, api.LatencyBucket{UpTo: registry.Duration(bounds[n]), Count: uint64(count)})
		}
	}
	return buckets
}

// StallTime is how long a try can wait for its response headers before a rollout counts it against its
// version. It is the upper bound of a bucket, so stalled tries are those in the higher buckets.
const StallTime = 15 * time.Second
