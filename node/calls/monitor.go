package calls

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/cluster/rpc"
	"github.com/musterhq/muster/internal/concurrent"
)

// A request that is a string is the name of a service, or several names for a series.
const (
	callCalls    rpc.Method[query, []*total]        = "traffic-calls"
	callSeries   rpc.Method[string, []pairSeries]   = "traffic-series"
	callWatchers rpc.Method[string, map[string]int] = "traffic-watchers"
)

// responseTimeout is how long a query waits for other nodes.
const responseTimeout = 500 * time.Millisecond

// Cluster is what this package needs of [node.Peers]. Its methods are called from many goroutines.
type Cluster interface {
	RaftID() string

	// NodeNames returns different names for all nodes by Raft ID, this one included.
	NodeNames() map[string]string

	rpc.Caller
}

// Monitor holds the call reports and the open watches of one node. All methods are safe for concurrent use.
type Monitor struct {
	cluster     Cluster
	calls       store
	listeners   listenerStore
	seriesQueue *semaphore.Weighted

	mu      sync.Mutex
	watches map[*watch]struct{}
}

// NewMonitor returns the monitor of a node.
func NewMonitor(cluster Cluster) *Monitor {
	return &Monitor{
		cluster: cluster, calls: store{records: map[key]*record{}}, seriesQueue: semaphore.NewWeighted(1),
		watches: map[*watch]struct{}{}, listeners: listenerStore{records: map[api.InstanceName]*listenerRecord{}},
	}
}

// Report stores reports of a client that have passed [callreport.Validate]. The number of registered instances
// determines how many are kept.
func (m *Monitor) Report(client string, reports []api.CallReport, instances int) {
	if len(reports) > 0 { // Most heartbeats have none, and must not wait for a query.
		m.calls.add(client, reports, instances)
	}
}

// Calls returns the calls from and to a service that were reported to any node within a window, or all calls if the
// name is empty.
func (m *Monitor) Calls(ctx context.Context, service string, window time.Duration, discoverable Discoverable) api.CallList {
	q := query{service, window}
	responses, missing := askAll(ctx, m, callCalls, q, func() ([]*total, error) { return m.calls.totals(q), nil })
	list := summarize(q, slices.Concat(slices.Collect(maps.Values(responses))...), discoverable)
	list.MissingNodes = missing
	return list
}

// HandleCalls sets the handlers for the calls of other nodes.
func (m *Monitor) HandleCalls(s rpc.Server) {
	callCalls.Handle(s, func(_ context.Context, q query) ([]*total, error) { return m.calls.totals(q), nil })
	callSeries.Handle(s, func(_ context.Context, services string) ([]pairSeries, error) { return m.calls.seriesOf(services) })
	callTryCounters.Handle(s, func(_ context.Context, q policyQuery) ([]api.TryCounter, error) { return m.calls.tryCounters(q), nil })
	callListeners.Handle(s, func(_ context.Context, service string) ([]listenerRecord, error) { return m.listeners.of(service), nil })
	callWatchers.Handle(s, func(_ context.Context, service string) (map[string]int, error) { return m.watchesOf(service), nil })
}

// askAll returns the responses of the nodes by name, and the sorted names of the nodes that did not respond in time.
func askAll[R, T any](
	ctx context.Context, m *Monitor, call rpc.Method[R, T], request R, local func() (T, error),
) (map[string]T, []string) {
	missing := []string{}
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	ask := func(raftID string) (T, error) {
		if raftID == m.cluster.RaftID() {
			return local()
		}
		return call.Call(ctx, m.cluster, raftID, request)
	}

	names, responses := m.cluster.NodeNames(), map[string]T{}
	byID := concurrent.AskAll(slices.Collect(maps.Keys(names)), ask)
	for raftID, name := range names {
		if response, ok := byID[raftID]; ok {
			responses[name] = response
		} else {
			missing = append(missing, name)
		}
	}
	slices.Sort(missing)
	return responses, missing
}
