package apiclient

import (
	"context"
	"sync"
	"time"

	"github.com/musterhq/muster/api"
)

// One unresponsive node and a slow cluster look the same at first, but need opposite reactions. A
// hedged try gets around the node, and only adds to the load of the cluster. So a client hedges
// quickly until it has seen that this does not help. From then on it waits twice as long as the
// last response took.

// callKind separates calls that can be slow for different reasons.
// For example, a slow disk delays only writes.
type callKind int

const (
	localRead  callKind = iota // a node serves it from memory
	leaderCall                 // a write or a linearizable read
	heartbeat
	callKinds
)

const (
	// How long a node may be unresponsive before a hedged call also asks the next one.
	// A short deadline shortens these times.
	localHedgeDelay  = 250 * time.Millisecond
	leaderHedgeDelay = time.Second // Each try adds to the leader's load.
	minHedgeDelay    = 10 * time.Millisecond

	// failoverHedgeDelay replaces leaderHedgeDelay before the first hedged try, if the last
	// response took less than quickLatency. The nodes have replaced a silent leader by then. A new
	// client does not use it, because thousands that start at once would only delay each other.
	failoverHedgeDelay = 450 * time.Millisecond
	quickLatency       = 100 * time.Millisecond

	// slowClusterTimeout is the least time limit of a try, unless the client is pinned. A try that
	// is given up closes its connection, and the next one costs a slow node a handshake and the
	// same work again.
	slowClusterTimeout = 10 * time.Second

	// overloadLatency is the time of a response or a handshake above which the client saves
	// connections.
	overloadLatency = time.Second

	// latencyLifetime is how long a latency says something about the next call of its kind.
	latencyLifetime = 2 * time.Minute
)

// hedgePlan says when a call starts tries while earlier ones have no response.
// It is zero if the call must not be hedged.
type hedgePlan struct {
	delay, laterDelay time.Duration // before the first hedged try, and before each further one
	repeatAfter       time.Duration // half of the call's time, unless the cluster is slow
	repeated          []*endpoint   // tried a second time then: a load balancer would pick another node
}

func (c *Client) planHedges(ctx context.Context, call request, nodes []*endpoint) hedgePlan {
	if c.endpoints.pinned || call.hedgeDelay == 0 {
		return hedgePlan{}
	}
	half := call.timeout / 2
	if deadline, ok := ctx.Deadline(); ok {
		half = min(half, time.Until(deadline)/2)
	}
	least := max(2*c.latencies.expected(call.kind), minHedgeDelay)
	delay := max(min(call.hedgeDelay, half/time.Duration(len(nodes))), least)
	plan := hedgePlan{
		delay:       delay,
		laterDelay:  delay,
		repeatAfter: max(half, delay*time.Duration(len(nodes))),
		repeated:    nodes[:1],
	}
	waitsOnlyForLeader := call.kind == leaderCall && !call.query.Has(api.ParamDrain)
	if waitsOnlyForLeader && c.latencies.lastWasQuick() {
		plan.delay = max(min(delay, failoverHedgeDelay), least)
	}
	// Heartbeats are most of the load, so they get fewer hedged tries if their lease has the time.
	if call.kind == heartbeat && delay > overloadLatency && !c.endpoints.mayBeBalancer() {
		plan.laterDelay = 2 * delay
		plan.repeated = nil
	}
	return plan
}

// tryTimeout returns the time limit of a call at one node.
func (c *Client) tryTimeout(call request) time.Duration {
	if c.endpoints.pinned {
		return call.timeout
	}
	return max(call.timeout, slowClusterTimeout)
}

// latencies remembers how long the cluster takes to respond. It is safe for concurrent use.
type latencies struct {
	mu     sync.Mutex
	last   time.Duration // of the last response of any kind
	quick  bool          // there has been a response, and the last took less than quickLatency
	byKind [callKinds]latency
}

type latency struct {
	value time.Duration
	at    time.Time
}

// expected returns how long the next call of a kind will probably take.
func (l *latencies) expected(kind callKind) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch known := l.byKind[kind]; {
	case time.Since(known.at) > latencyLifetime:
		return l.last
	case kind == heartbeat: // All clients send heartbeats, so any sign of overload counts.
		return max(known.value, l.last)
	default:
		return known.value
	}
}

func (l *latencies) lastWasQuick() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.quick
}

// responded records how long a response took, and whether it came before those of hedged tries.
func (l *latencies) responded(kind callKind, took time.Duration, hedgedInVain bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	recovered := took < localHedgeDelay && l.byKind[kind].value > 2*localHedgeDelay
	if recovered || hedgedInVain {
		clear(l.byKind[:]) // The speed of the cluster has changed, probably for all kinds.
	}
	l.last = took
	l.quick = took < quickLatency
	l.byKind[kind] = latency{took, time.Now()}
}

// timedOut records that no node has responded to a call in this time. Unless a response has shown
// that the cluster is slow, the network may have failed. Then the next such call still gets one
// hedged try, after half of its time.
func (l *latencies) timedOut(kind callKind, waited time.Duration) {
	expected := l.expected(kind)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.byKind[kind] = latency{max(expected, l.last, waited/4), time.Now()}
}
