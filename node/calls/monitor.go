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
	"github.com/musterhq/muster/store/catalog"
)

// The request of callWatchers is the name of a service. The request of callSeries is a list of such
// names, separated by spaces.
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

	// NodeNames returns a unique name for each node, including this one, by Raft ID.
	NodeNames() map[string]string

	// IsUnreachable reports whether a node has not responded for a while.
	IsUnreachable(raftID string) bool

	rpc.Caller
}

// Monitor holds the call reports and the open watches of one node.
// All methods are safe for concurrent use.
type Monitor struct {
	cluster     Cluster
	calls       store
	counters    counterStore
	listeners   listenerStore
	seriesQueue *semaphore.Weighted

	mu      sync.Mutex
	watches map[*watch]struct{}
}

// NewMonitor returns the monitor of a node.
func NewMonitor(cluster Cluster) *Monitor {
	return &Monitor{
		cluster:     cluster,
		calls:       store{created: time.Now(), records: map[key]*record{}},
		counters:    counterStore{services: map[string]*serviceCounters{}},
		listeners:   listenerStore{records: map[api.InstanceName]*listenerRecord{}},
		seriesQueue: semaphore.NewWeighted(1),
		watches:     map[*watch]struct{}{},
	}
}

// Count adds reports that have passed [callreport.Validate] to the counters that a [Reader] reads.
func (m *Monitor) Count(reports []api.CallReport, state *catalog.State) {
	if len(reports) > 0 {
		m.counters.add(reports, state)
	}
}

// Dropped returns how many records [Monitor.Report] has dropped for lack of room.
func (m *Monitor) Dropped() uint64 { return m.calls.dropped.Load() }

// Report stores reports of a client that have passed [callreport.Validate], for display. The number
// of registered instances determines how many are kept.
func (m *Monitor) Report(client string, reports []api.CallReport, instances int) {
	// Most heartbeats carry no reports. They must not wait for the lock of the store, which a query
	// may hold.
	if len(reports) > 0 {
		m.calls.add(client, reports, instances)
	}
}

// Calls returns the calls from and to a service that were reported to any node within a window, or
// all calls if the name is empty.
func (m *Monitor) Calls(
	ctx context.Context, service string, window time.Duration, inRotation InRotation,
) api.CallList {
	q := query{Service: service, Window: window}
	local := func() ([]*total, error) { return m.calls.totals(q), nil }
	responses, missing := askAll(ctx, m, callCalls, q, local)
	list := summarize(q, slices.Concat(slices.Collect(maps.Values(responses))...), inRotation)
	list.MissingNodes = missing
	for _, name := range slices.Sorted(maps.Keys(responses)) {
		if slices.ContainsFunc(responses[name], (*total).isDropped) {
			list.IncompleteNodes = append(list.IncompleteNodes, name)
		}
	}
	return list
}

// areDown reports whether all nodes with these names are unreachable.
func (m *Monitor) areDown(names []string) bool {
	for raftID, name := range m.cluster.NodeNames() {
		if slices.Contains(names, name) && !m.cluster.IsUnreachable(raftID) {
			return false
		}
	}
	return true
}

// HandleCalls sets the handlers for the calls of other nodes.
func (m *Monitor) HandleCalls(s rpc.Server) {
	callCalls.Handle(s, func(_ context.Context, q query) ([]*total, error) {
		return m.calls.totals(q), nil
	})
	callSeries.Handle(s, func(_ context.Context, services string) ([]pairSeries, error) {
		return m.calls.seriesOf(services)
	})
	callCounters.Handle(s, func(_ context.Context, q counterQuery) ([]sample, error) {
		return m.counters.samples(q), nil
	})
	callListeners.Handle(s, func(_ context.Context, service string) ([]listenerRecord, error) {
		return m.listeners.of(service), nil
	})
	callWatchers.Handle(s, func(_ context.Context, service string) (map[string]int, error) {
		return m.watchesOf(service), nil
	})
}

// askAll returns the responses of the nodes by name, and the sorted names of the nodes that did not
// respond in time.
func askAll[R, T any](
	ctx context.Context, m *Monitor, call rpc.Method[R, T], request R, local func() (T, error),
) (map[string]T, []string) {
	return askNodes(ctx, m, m.cluster.NodeNames(), call, request, local)
}

// askNodes is like [askAll] for some of the nodes, whose names it takes by Raft ID.
func askNodes[R, T any](
	ctx context.Context, m *Monitor, names map[string]string, call rpc.Method[R, T], request R,
	local func() (T, error),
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

	responses := map[string]T{}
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
