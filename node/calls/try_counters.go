package calls

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/cluster/rpc"
)

// A rollout must count each try exactly once, and for longer than a [callreport.Window]. So the
// records of tries also have running totals. The rollout reads them repeatedly, and subtracts the
// earlier values from the later ones.
const callTryCounters rpc.Method[policyQuery, []TryCounter] = "traffic-try-counters"

type policyQuery struct {
	Service string `json:"service"`
	First   uint64 `json:"first"`
	Last    uint64 `json:"last"`
}

// TryCounter counts the tries with one result at one version. It counts only the first try of each
// call, and no calls that asked for a version. Its figures only grow. A node loses the counter when
// it stops, and drops it after five minutes without a report. A counter that begins again has
// another ID.
type TryCounter struct {
	ID        uint64              `json:"id"`
	Version   string              `json:"version"`
	Result    api.Result          `json:"result"`
	Count     uint64              `json:"count"`
	Latencies []api.LatencyBucket `json:"latencies,omitempty"`
}

// followsShares reports whether the tries with this key got their version from the shares of a
// policy.
func (k *key) followsShares() bool {
	if k.Pinned || k.Retry {
		return false
	}
	return k.Policy != 0
}

// TryCounters returns the counters of all nodes that respond, for the policies of a service whose
// modify indexes are in a range.
func (m *Monitor) TryCounters(ctx context.Context, service string, firstPolicy, lastPolicy uint64) []TryCounter {
	q := policyQuery{Service: service, First: firstPolicy, Last: lastPolicy}
	local := func() ([]TryCounter, error) { return m.calls.tryCounters(q), nil }
	responses, _ := askAll(ctx, m, callTryCounters, q, local)
	return slices.Concat(slices.Collect(maps.Values(responses))...)
}

func (s *store) tryCounters(q policyQuery) (counters []TryCounter) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.records {
		inRange := r.Policy >= q.First && r.Policy <= q.Last
		queried := r.Service == q.Service && inRange
		if t := r.running; t != nil && queried {
			counters = append(counters, TryCounter{
				ID:        t.id,
				Version:   r.Name,
				Result:    r.Result,
				Count:     t.count,
				Latencies: callreport.BucketsOf(&t.latencies),
			})
		}
	}
	return counters
}

// runningTotal counts the tries of a record since its creation.
type runningTotal struct {
	id        uint64 // random
	count     uint64
	latencies [callreport.NumBuckets]uint64
}

const runningTotalBytes = 640

func (t *runningTotal) add(report api.TryReport) {
	t.count += report.Count
	for _, b := range report.Latencies {
		t.latencies[callreport.BucketOf(time.Duration(b.UpTo))] += b.Count
	}
}
