package calls

import (
	"context"
	"fmt"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/cluster/rpc"
)

// A rollout needs each try exactly once, for longer than a [callreport.Window]. So the records of tries also have
// running totals, which it subtracts.
const callTryCounters rpc.Method[policyQuery, []api.TryCounter] = "traffic-try-counters"

type policyQuery struct {
	Service string `json:"service"`
	Policy  uint64 `json:"policy"`
}

// followsShares reports whether the shares of a policy have chosen the version of tries.
func (k *key) followsShares() bool { return k.Policy != 0 && !k.Pinned && !k.Retry }

// TryCounters returns the counters of all nodes for the policy of a service with a modify index.
func (m *Monitor) TryCounters(ctx context.Context, service string, policy uint64) api.TryCounters {
	q := policyQuery{service, policy}
	responses, missing := askAll(ctx, m, callTryCounters, q, func() ([]api.TryCounter, error) { return m.calls.tryCounters(q), nil })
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
		if t := r.running; t != nil && r.Service == q.Service && r.Policy == q.Policy {
			counters = append(counters, api.TryCounter{
				ID: fmt.Sprintf("%016x", t.id), Version: r.Name, Result: r.Result, Count: t.count, Latencies: callreport.BucketsOf(&t.latencies),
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
