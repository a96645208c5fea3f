package calls

import (
	"context"
	"fmt"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/cluster/rpc"
)

// A rollout must count each try exactly once, and for longer than a [callreport.Window]. So the
// records of tries also have running totals. The rollout reads them repeatedly, and subtracts the
// earlier values from the later ones.
const callTryCounters rpc.Method[policyQuery, []api.TryCounter] = "traffic-try-counters"

type policyQuery struct {
	Service string `json:"service"`
	Policy  uint64 `json:"policy"`
}

// followsShares reports whether the tries with this key got their version from the shares of a
// policy.
func (k *key) followsShares() bool {
	if k.Pinned || k.Retry {
		return false
	}
	return k.Policy != 0
}

// TryCounters returns the counters of all nodes for one policy of a service.
// The argument policy is the modify index of that policy.
func (m *Monitor) TryCounters(ctx context.Context, service string, policy uint64) api.TryCounters {
	q := policyQuery{Service: service, Policy: policy}
	local := func() ([]api.TryCounter, error) { return m.calls.tryCounters(q), nil }
	responses, missing := askAll(ctx, m, callTryCounters, q, local)
	all := api.TryCounters{Counters: []api.TryCounter{}, MissingNodes: missing}
	for _, counters := range responses {
		all.Counters = append(all.Counters, counters...)
	}
	return all
}

func (s *store) tryCounters(q policyQuery) (counters []api.TryCounter) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.records {
		queried := r.Service == q.Service && r.Policy == q.Policy
		if t := r.running; t != nil && queried {
			counters = append(counters, api.TryCounter{
				ID:        fmt.Sprintf("%016x", t.id),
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
