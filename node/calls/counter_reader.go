package calls

import (
	"context"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/cluster/rpc"
)

const callCounters rpc.Method[counterQuery, []sample] = "traffic-counters"

// Increase is the growth of one counter on one node between two readings.
type Increase struct {
	Service string `json:"service"`
	Count   uint64 `json:"count"`
	Failed  uint64 `json:"failed,omitempty"` // a part of Count

	// Only tries have these fields.
	Version   string     `json:"version,omitempty"`
	Result    api.Result `json:"result,omitempty"`
	Unkeyed   uint64     `json:"unkeyed,omitempty"`   // see [api.TryReport]
	Latencies []uint32   `json:"latencies,omitempty"` // indexed by callreport.BucketOf
}

// sample is the current value of a counter, expressed as its increase since it was created.
type sample struct {
	Increase
	ID  uint64        `json:"id"`
	Age time.Duration `json:"age"`

	received time.Time // when the reader got the sample
}

// since subtracts an earlier sample of the same counter, or the zero value.
func (s sample) since(earlier sample) Increase {
	increase := s.Increase
	increase.Count -= earlier.Count
	increase.Failed -= earlier.Failed
	increase.Unkeyed -= earlier.Unkeyed
	increase.Latencies = slices.Clone(s.Latencies)
	for bucket, count := range earlier.Latencies {
		increase.Latencies[bucket] -= count
	}
	return increase
}

// Reader returns the requests that were reported to any node since its previous reading. It never
// returns a request twice. If a node misses a reading, a later one has its requests. A reader is
// not safe for concurrent use.
type Reader struct {
	monitor      *Monitor
	created      time.Time
	calls, tries map[uint64]sample // the latest sample of each counter, by ID
}

// NewReader returns a reader of the counters of all nodes.
func (m *Monitor) NewReader() *Reader {
	return &Reader{monitor: m, created: time.Now(), calls: map[uint64]sample{}, tries: map[uint64]sample{}}
}

// maxReadingGap is how long a [Reader] remembers a counter of calls that no node has returned.
const maxReadingGap = time.Minute

// Calls returns the new calls to all services. A call has failed if its last try has failed.
//
// If a counter is older than the reader, or its node has been silent for more than a minute, its
// first sample only sets the starting point, because the calls in it may be hours old.
func (r *Reader) Calls(ctx context.Context) []Increase {
	maps.DeleteFunc(r.calls, func(_ uint64, s sample) bool { return time.Since(s.received) > maxReadingGap })
	increases, _ := r.read(ctx, counterQuery{}, r.calls, min(time.Since(r.created), maxReadingGap))
	return increases
}

// Tries returns the new first tries of the calls to a service during the rollout with an ID. Tries
// that belong to neither side, such as pinned ones, have the version callreport.OtherVersions.
// Unlike in [Reader.Calls], the first reading includes tries from before the reader was created.
//
// The reading is complete if all nodes have responded, apart from those that are down.
func (r *Reader) Tries(ctx context.Context, service string, rollout uint64) (_ []Increase, isComplete bool) {
	q := counterQuery{Service: service, FirstPolicy: rollout}
	const anyAge = math.MaxInt64
	return r.read(ctx, q, r.tries, anyAge)
}

// read samples the counters of all nodes, returns their increases over the samples in latest, and
// updates latest. A counter that is not in latest counts from zero, unless it is older than maxAge.
func (r *Reader) read(
	ctx context.Context, q counterQuery, latest map[uint64]sample, maxAge time.Duration,
) (increases []Increase, isComplete bool) {
	local := func() ([]sample, error) { return r.monitor.counters.samples(q), nil }
	responses, missing := askAll(ctx, r.monitor, callCounters, q, local)
	for _, s := range slices.Concat(slices.Collect(maps.Values(responses))...) {
		earlier, isKnown := latest[s.ID]
		isRecent := isKnown || s.Age <= maxAge
		if isRecent && s.Count > earlier.Count {
			increases = append(increases, s.since(earlier))
		}
		s.received = time.Now()
		latest[s.ID] = s
	}
	return increases, r.monitor.areDown(missing)
}
