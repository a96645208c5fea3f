package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/metric"
	"github.com/musterhq/muster/node/quota"
	"github.com/musterhq/muster/registry"
)

// docs/limits.md describes these limits for operators.
const (
	// maxQueueTime is how long a request waits for its turn.
	maxQueueTime = 5 * time.Second

	// maxHeartbeatQueueTime is shorter, so that the client can still renew its leases at another node.
	maxHeartbeatQueueTime = 2 * time.Second

	// maxFilterTime is how long a filter may run for one answer.
	maxFilterTime = 5 * time.Second

	// smallRequest is the memory of a request that its connection includes.
	smallRequest = 4 << 10

	// decodedSize is how many bytes of memory a received byte takes: it is decoded, copied, and encoded for the log and the answer.
	decodedSize = 4

	// writeBytes is the memory of the writes that one client may have in the queue of the log. It fits the largest batch, or more
	// than 1,000 single registrations. The write of another client waits behind no more than that.
	writeBytes = 4 << 20

	// heartbeatCount is how many heartbeats one client may have on their way to the leader.
	heartbeatCount = 2 * api.MaxHeartbeats

	// busyClients is how many clients can use their whole share of writes or heartbeats at the same time.
	busyClients = 4
)

// limits keeps one client from hurting the others.
type limits struct {
	requests    *quota.Pool // headers, bodies and answers
	watches     *quota.Pool
	connections *quota.Connections

	cpu          *quota.Gate // a turn has the weight of its temporary memory, and at least minTurn
	heartbeatCPU *quota.Gate // so heartbeats never wait behind filters
	minTurn      int
	writes       *quota.Gate
	heartbeats   *quota.Gate

	slowFilters, slowClients atomic.Uint64
}

func newLimits(n *Node) *limits {
	memory, cores := n.config.Memory, runtime.GOMAXPROCS(0)
	l := &limits{
		requests:     quota.NewPool("request_memory", func() int { return memory.Requests(n.state().Size()) }, smallRequest),
		watches:      quota.NewPool("watch_memory", memory.Watches, 0),
		cpu:          quota.NewGate("cpu", memory.Encoding()/2, memory.Encoding()),
		heartbeatCPU: quota.NewGate("heartbeats", cores, 2*cores),
		minTurn:      memory.Encoding() / 2 / cores,
		writes:       quota.NewGate("writes", writeBytes, busyClients*writeBytes),
		heartbeats:   quota.NewGate("heartbeats", heartbeatCount, busyClients*heartbeatCount),
	}
	l.connections = quota.NewConnections(min(memory.Connections(), cmp.Or(n.config.MaxConnections, math.MaxInt)), l.requests, n.config.Logger)
	return l
}

func (l *limits) metrics() []prometheus.Collector {
	held := func(limit string, pool *quota.Pool) prometheus.Collector {
		return metric.Gauge("muster_client_memory_bytes", "Memory that clients hold on this node.", prometheus.Labels{"limit": limit},
			func() float64 { return float64(pool.Used()) })
	}
	return []prometheus.Collector{
		held("request_memory", l.requests),
		held("watch_memory", l.watches),
		metric.Refusals("request_memory", l.requests.Refusals),
		metric.Refusals("watch_memory", l.watches.Refusals),
		metric.Refusals("connections", l.connections.Refusals),
		metric.Refusals("cpu", l.cpu.Refusals),
		metric.Refusals("writes", l.writes.Refusals),
		metric.Refusals("heartbeats", func() uint64 { return l.heartbeats.Refusals() + l.heartbeatCPU.Refusals() }),
		metric.Refusals("filter_time", l.slowFilters.Load),
		metric.Refusals("slow_client", l.slowClients.Load),
	}
}

// LimitConnections returns a listener that closes connections if the node has too many. Each connection is a [*quota.Conn], which
// the front end tells when it is idle.
func (n *Node) LimitConnections(l net.Listener) net.Listener { return n.limits.connections.Limit(l) }

// CountSlowClient counts a request that a front end has ended because its client sent or read too slowly.
func (n *Node) CountSlowClient() { n.limits.slowClients.Add(1) }

// Admit begins a request of an authenticated caller, with the bytes that the front end has received or will receive. Heartbeats have
// an account of their own, and are refused last. The front end must call [Caller.Release] after it has sent the answer, also after an
// error.
//
// The error is [api.ErrRateLimited] if the caller uses too much, and [fault.ErrOverloaded] if other clients do. All methods with a
// caller can return these errors.
func (n *Node) Admit(c Caller, bytes int, heartbeats bool) (Caller, error) {
	c.bodyBytes, c.heartbeats = bytes*decodedSize, heartbeats
	c.memory = new(n.limits.requests.Claim(c.account()))
	return c, c.Hold(nil, c.bodyBytes)
}

// account returns the client for the limits: the address with the token, or the address alone.
func (c Caller) account() quota.Client {
	return quota.Client{Address: c.Address, Credential: cmp.Or(c.tokenID, c.operator), Heartbeats: c.heartbeats}
}

// Hold counts memory until the request ends, for example an answer before it is sent. If other requests may hold the same memory,
// shared is a pointer that identifies it. Otherwise it is nil. A caller that was not admitted has no limit.
func (c Caller) Hold(shared any, bytes int) error {
	if c.memory == nil {
		return nil
	}
	return c.memory.Share(shared, bytes)
}

// Release ends a request.
func (c Caller) Release() {
	if c.memory != nil {
		c.memory.Release()
	}
}

// Compute waits for the caller's turn at the processors and calls work. Use it for work whose cost the caller chooses, such as a
// large body or a filter. The work must not wait for the caller. It must pass its context to filters: the context ends with the
// request, or after 5 s.
func (n *Node) Compute(ctx context.Context, c Caller, work func(context.Context) error) error {
	return n.compute(ctx, c, maxQueueTime, func() error { return n.limitFilterTime(ctx, work) })
}

func (n *Node) compute(ctx context.Context, c Caller, maxWait time.Duration, work func() error) error {
	if c.heartbeats {
		return n.limits.heartbeatCPU.Do(ctx, c.account(), 1, maxHeartbeatQueueTime, work)
	}
	// To encode a service takes about twice its size in temporary buffers.
	return n.limits.cpu.Do(ctx, c.account(), max(n.limits.minTurn, 2*n.state().LargestService()), maxWait, work)
}

var errFilterTime = fmt.Errorf("%w: limit filter_time: the filter has run for %s; use a simpler filter, or name a service",
	api.ErrRateLimited, maxFilterTime)

func (n *Node) limitFilterTime(ctx context.Context, work func(context.Context) error) error {
	ctx, cancel := context.WithTimeoutCause(ctx, maxFilterTime, errFilterTime)
	defer cancel()
	err := work(ctx)
	if errors.Is(err, errFilterTime) {
		n.limits.slowFilters.Add(1)
	}
	return err
}

// CompileFilter is [registry.CompileFilter] within the limits of a caller.
func (n *Node) CompileFilter(ctx context.Context, c Caller, expression string) (filter *registry.Filter, err error) {
	err = n.compute(ctx, c, maxQueueTime, func() error {
		if filter, err = registry.CompileFilter(expression); err != nil {
			return err
		}
		return c.Hold(nil, filter.Size())
	})
	return filter, err
}
