package quota

import (
	"context"
	"runtime"
	"sync/atomic"
	"time"
)

const (
	// Connections use the queue of their address, or that of the node, if it has more than this many. That costs CPU time, so cheaper
	// work has a higher threshold.
	fewConnections  = 32    // for a first request with its TLS handshake, and for large writes
	someConnections = 256   // for later requests
	manyConnections = 2_048 // for small writes, such as the events of all watches of a service

	// smallWrite is the size in bytes up to which a write is small.
	smallWrite = 2 << 10

	// maxStartWait is how long a new connection may wait behind other new ones. That leaves time for its handshake before the front end
	// or the client gives up. With a longer queue, the node would compute only handshakes that come too late.
	maxStartWait = 2 * time.Second
)

// queue is where connections wait for the CPUs.
//
// Go's scheduler is fair to goroutines, not to clients: if thousands of connections have data, Raft waits behind all of them and misses
// its timeouts. So connections wait outside the scheduler, and only a few enter it at a time. On an idle node, nothing waits.
//
// A connection passes up to three queues, and keeps its slot in one while it waits in the next:
//
//  1. That of its address, so that one client can't fill the other two.
//  2. That of all new connections, for its first message. So TLS handshakes can't fill the third, and use half of the CPUs at most.
//  3. That of the node.
type queue struct {
	connections atomic.Int64 // that are open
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

// wait passes the queues of the address and of the node, each if it has more connections than a threshold.
func (c *Conn) wait(threshold int64) {
	if c.address.connections.Load() > threshold && c.address.acquire(c.ctx) {
		defer c.address.release()
	}
	if c.all.node.connections.Load() > threshold {
		c.all.node.pass(c.ctx)
	}
}

// afterRead waits until received bytes may be processed. It returns false if the connection must be closed.
func (c *Conn) afterRead() bool {
	if c.used.Load() {
		c.wait(someConnections)
		return true
	}
	if c.all.node.connections.Load() <= fewConnections {
		return true
	}
	c.keepsSlot.Store(c.address.acquire(c.ctx))
	if !c.written.Load() && !c.acquireStart() { // The rest of a handshake does not wait behind those that have not begun.
		return false
	}
	c.all.node.pass(c.ctx)
	return true
}

func (c *Conn) acquireStart() bool {
	ctx, cancel := context.WithTimeout(c.ctx, maxStartWait)
	defer cancel()
	acquired := c.all.starts.acquire(ctx)
	c.keepsStart.Store(acquired)
	if !acquired && c.ctx.Err() == nil {
		c.all.lateStarts.Add(1)
	}
	return acquired
}

// releaseSlots releases the slots that [Conn.afterRead] has kept, if any.
func (c *Conn) releaseSlots() {
	if c.keepsStart.CompareAndSwap(true, false) {
		c.all.starts.release()
	}
	if c.keepsSlot.CompareAndSwap(true, false) {
		c.address.release()
	}
}

// BeforeWrite waits until bytes may be sent. The front end calls it for a response or events, before it copies or encrypts them. So
// waiting connections hold no buffers.
func (c *Conn) BeforeWrite(bytes int) {
	if bytes > smallWrite {
		c.wait(fewConnections)
	} else {
		c.wait(manyConnections)
	}
}
