package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"runtime"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/metric"
	"github.com/musterhq/muster/node/quota"
	"github.com/musterhq/muster/registry"
)

// docs/reference/limits.md describes these limits for operators.
const (
	// maxFilterTime is how long a filter may run for one response.
	maxFilterTime = 5 * time.Second

	// smallRequest is how many bytes of each request are exempt from the memory quota.
	// The connection limit already accounts for these bytes.
	smallRequest = 4 << 10

	// reportMemory is the memory reserved for a request that collects reports from all nodes.
	reportMemory = 1 << 20

	// decodedSize is the memory used per received byte.
	// A request is decoded, copied, and encoded for the log and the response.
	decodedSize = 4

	// writeBytes limits the memory of one client's in-flight writes. It fits the largest batch, or
	// more than 1,000 single registrations. One client can't queue more than this ahead of another
	// client's write.
	writeBytes = 4 << 20

	// heartbeatCount is how many heartbeats one client may have in flight to the leader.
	heartbeatCount = 2 * api.MaxHeartbeats

	// busyClients is how many clients can use their whole quota of writes or heartbeats at the same
	// time.
	busyClients = 4
)

// limits keeps one client from hurting the others.
type limits struct {
	// Heartbeats have limits of their own, so that other requests can't keep them from renewing
	// leases.
	requests, heartbeats requestLimits

	headers, watches *quota.Memory
	connections      *quota.Connections
	minCPUWeight     int // the minimum weight of a task in the CPU concurrency limits

	slowFilters, slowClients atomic.Uint64
}

// requestLimits are the limits of one kind of request.
type requestLimits struct {
	memory  *quota.Memory           // bodies and responses
	cpu     *quota.ConcurrencyLimit // A task's weight is the temporary memory that it needs.
	leader  *quota.ConcurrencyLimit // writes or heartbeats in flight to the leader
	maxWait time.Duration           // the longest wait in the cpu or leader queue
}

// toLeader waits until weight fits within the caller's in-flight limit, and then calls send.
func (l *requestLimits) toLeader(ctx context.Context, c Caller, weight int, send func() error) error {
	return l.leader.Do(ctx, c.account(), weight, l.maxWait, send)
}

func newLimits(n *Node) *limits {
	memory := n.config.Memory
	requestMemory := func() int { return memory.Requests(n.state().Size()) }
	l := &limits{
		requests: requestLimits{
			memory:  quota.NewMemory("request_memory", requestMemory, smallRequest),
			cpu:     quota.NewConcurrencyLimit("cpu", memory.Encoding()/2, memory.Encoding()),
			leader:  quota.NewConcurrencyLimit("writes", writeBytes, busyClients*writeBytes),
			maxWait: 5 * time.Second,
		},
		heartbeats: requestLimits{
			memory:  quota.NewMemory("heartbeat_memory", memory.Heartbeats, smallRequest),
			cpu:     quota.NewConcurrencyLimit("heartbeat_cpu", memory.Encoding()/2, memory.Encoding()),
			leader:  quota.NewConcurrencyLimit("heartbeats", heartbeatCount, busyClients*heartbeatCount),
			maxWait: 2 * time.Second, // The client can still renew its leases at another node.
		},
		headers:      quota.NewMemory("header_memory", memory.Headers, 0),
		watches:      quota.NewMemory("watch_memory", memory.Watches, 0),
		minCPUWeight: memory.Encoding() / 2 / runtime.GOMAXPROCS(0),
	}
	connections := min(memory.Connections(n.config.Access != nil), cmp.Or(n.config.MaxConnections, math.MaxInt))
	l.connections = quota.NewConnections(connections, l.headers, n.config.Logger)
	return l
}

func (l *limits) of(c Caller) *requestLimits {
	if c.heartbeats {
		return &l.heartbeats
	}
	return &l.requests
}

func (l *limits) metrics() []prometheus.Collector {
	metrics := []prometheus.Collector{
		metric.Refusals("connections", l.connections.Refusals),
		metric.Refusals("handshakes", l.connections.LateHandshakes),
		metric.Refusals("filter_time", l.slowFilters.Load),
		metric.Refusals("slow_client", l.slowClients.Load),
	}
	queues := []*quota.ConcurrencyLimit{l.requests.cpu, l.requests.leader, l.heartbeats.cpu, l.heartbeats.leader}
	for _, limit := range queues {
		metrics = append(metrics, metric.Refusals(limit.Name, limit.Refusals))
	}
	for _, memory := range []*quota.Memory{l.requests.memory, l.heartbeats.memory, l.headers, l.watches} {
		metrics = append(metrics, metric.Refusals(memory.Name, memory.Refusals),
			metric.Gauge("muster_client_memory_bytes", "Bytes of memory that this node has reserved for clients.",
				prometheus.Labels{"limit": memory.Name}, func() float64 { return float64(memory.Used()) }))
	}
	return metrics
}

// LimitConnections returns a listener that closes connections if the node has too many. Each
// connection is a [*quota.Conn]. The front end (the HTTP or DNS server) must report idle
// connections with [quota.Conn.SetIdle].
func (n *Node) LimitConnections(l net.Listener) net.Listener { return n.limits.connections.Limit(l) }

// CountSlowClient counts a request that a front end has ended because its client sent or read too
// slowly.
func (n *Node) CountSlowClient() { n.limits.slowClients.Add(1) }

// Admit reserves memory for an authenticated caller's request. bytes is the received or expected
// request size. Heartbeats have limits of their own. The front end must call [Caller.Release] after
// it has sent the response, even after an error.
//
// The error is [api.ErrRateLimited] if the caller uses too much, and [fault.ErrOverloaded] if other
// clients do. All methods that take a Caller can return these errors.
func (n *Node) Admit(c Caller, bytes int, heartbeats bool) (Caller, error) {
	c.requestMemory = bytes * decodedSize
	c.heartbeats = heartbeats
	c.memory = new(n.limits.of(c).memory.NewReservation(c.account()))
	return c, c.Reserve(nil, c.requestMemory)
}

// account returns the key for the caller's quotas: its address and credential, or the address
// alone.
func (c Caller) account() quota.Client {
	return quota.Client{Address: c.Address, Credential: cmp.Or(c.tokenID, c.operator)}
}

// Reserve charges memory, such as an unsent response, to the caller until the request ends. If
// other requests may reserve the same memory, shared is a pointer to that memory. Otherwise shared
// is nil. A caller that was not admitted has no limit.
func (c Caller) Reserve(shared any, bytes int) error {
	if c.memory == nil {
		return nil
	}
	return c.memory.AddShared(shared, bytes)
}

// Release frees all that the caller has reserved.
func (c Caller) Release() {
	if c.memory != nil {
		c.memory.Release()
	}
}

// Compute waits in the caller's queue for the CPUs and calls work. Use it for work whose cost
// depends on client input, such as a large body or a filter. The work must not block on the client.
// It must pass its context to filters: the context ends with the request, or after 5 s.
func (n *Node) Compute(ctx context.Context, c Caller, work func(context.Context) error) error {
	return n.compute(ctx, c, n.limits.of(c).maxWait, work)
}

var errFilterTime = fmt.Errorf("%w (limit=filter_time): filter evaluation took longer than %s; use a simpler filter",
	api.ErrRateLimited, maxFilterTime)

// compute is like [Node.Compute]. A maxWait of 0 waits until ctx ends.
func (n *Node) compute(ctx context.Context, c Caller, maxWait time.Duration, work func(context.Context) error) error {
	// Encoding a service takes twice its size in temporary buffers.
	weight := max(n.limits.minCPUWeight, 2*n.state().LargestService())
	err := n.limits.of(c).cpu.Do(ctx, c.account(), weight, maxWait, func() error {
		ctx, cancel := context.WithTimeoutCause(ctx, maxFilterTime, errFilterTime)
		defer cancel()
		return work(ctx)
	})
	if errors.Is(err, errFilterTime) {
		n.limits.slowFilters.Add(1)
	}
	return err
}

// CompileFilter is [registry.CompileFilter] subject to the caller's CPU and memory limits.
// Callers with the same expression usually share the result.
func (n *Node) CompileFilter(ctx context.Context, c Caller, expression string) (*registry.Filter, error) {
	expression = strings.Clone(expression) // The cache must not refer to the request.
	filter, err := n.filters.Get(expression, func() (filter *registry.Filter, err error) {
		err = n.Compute(ctx, c, func(context.Context) (err error) {
			filter, err = registry.CompileFilter(expression)
			return err
		})
		return filter, err
	})
	if err != nil {
		return nil, err
	}
	return filter, c.Reserve(nil, filter.Size())
}
