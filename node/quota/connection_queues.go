package quota

import (
	"context"
	"runtime"
	"sync/atomic"
)

const (
	// A connection waits in the queue of its address, or of the node, only if the address or the
	// node has more than this many connections. Waiting costs CPU time, so cheaper work has a
	// higher threshold.
	fewConnections  = 32    // for a first request, and for large writes
	someConnections = 256   // for later requests
	manyConnections = 2_048 // for small writes, such as the events of all watches of a service

	// nodeSlots is the size of the queue of the node, for each core. A slot admits one request
	// while all other goroutines run once. That takes long under a flood, so with fewer slots the
	// queue would delay the heartbeats of other clients. scripts/long.sh flood measures this.
	nodeSlots = 32

	// SmallWrite is the size in bytes up to which a write is small.
	SmallWrite = 2 << 10
)

// queue is where connections wait for the CPUs.
//
// Go's scheduler is fair to goroutines, not to clients: if thousands of connections have data, Raft
// waits behind all of them and misses its timeouts. So connections wait outside the scheduler, and
// only a few enter it at a time. On an idle node, nothing waits.
//
// A connection first waits in a queue of its address, and keeps that slot while it waits in a queue
// of the node. So one client can't fill the queues of the node. TLS handshakes have queues of their
// own, because each costs as much as several requests.
type queue struct {
	connections atomic.Int64 // the number of open connections
	slots       chan struct{}
}

func newQueue(slots int) *queue { return &queue{slots: make(chan struct{}, slots)} }

// acquire takes a slot, which the caller must release. It returns false if ctx ends first.
func (q *queue) acquire(ctx context.Context) bool {
	select {
	case q.slots <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (q *queue) release() { <-q.slots }

// pass waits for a slot, and then lets all other goroutines that are ready run first.
func (q *queue) pass(ctx context.Context) {
	if q.acquire(ctx) {
		runtime.Gosched()
		q.release()
	}
}

// wait lets the connection wait for the CPUs. If its address has more connections than a threshold,
// it passes the queue of the address and the queue of the node. If only the node has that many, it
// passes the queue of the node.
//
// The connections of the busiest address do not count for the node. The queue of that address
// already limits them, so they are no reason for other addresses to wait.
func (c *Conn) wait(threshold int64) {
	if c.address.connections.Load() > threshold && c.address.acquire(c.ctx) {
		c.all.node.pass(c.ctx)
		c.address.release()
		return
	}

	withoutBusiest := c.all.node.connections.Load() - c.all.busiest.Load().connections.Load()
	if withoutBusiest > threshold {
		c.all.node.pass(c.ctx)
	}
}

// BeforeWrite waits until bytes may be sent. The front end calls it for a response or events,
// before it copies or encrypts them. So waiting connections hold no buffers. A watch calls it even
// before it creates its events.
func (c *Conn) BeforeWrite(bytes int) {
	if bytes > SmallWrite {
		c.wait(fewConnections)
	} else {
		c.wait(manyConnections)
	}
}
