package quota

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/musterhq/muster/api/fault"
)

const (
	// maxHandshakeWait is how long a TLS handshake may wait in all queues, including those that
	// the reads of its ClientHello pass. That leaves time to finish it before the front end or the
	// client gives up. With a longer wait, the node would compute only handshakes that come too
	// late.
	maxHandshakeWait = 2 * time.Second

	// maxHandshakeDelay is how long the next handshake lets requests go first.
	// The delay is limited so that a busy node still accepts new clients.
	maxHandshakeDelay = 5 * time.Millisecond
)

var errHandshakeWait = fmt.Errorf("%w (limit=handshakes): TLS handshake timed out after %s in the queue",
	fault.ErrOverloaded, maxHandshakeWait)

// BeforeHandshake waits until the node may compute a TLS handshake.
// After an error, the front end must close the connection.
//
// The connection keeps its slot until the next call of Read, Write or Close.
// The caller must not wait for anything else meanwhile.
func (c *Conn) BeforeHandshake() error {
	waiting, cancel := context.WithTimeout(c.ctx, maxHandshakeWait-time.Duration(c.queued.Load()))
	defer cancel()
	if waiting.Err() == nil && c.address.handshakes.acquire(waiting) {
		c.inHandshake.Store(c.all.handshakes.acquire(waiting))
		c.address.handshakes.release()
	}
	if c.ctx.Err() != nil {
		return net.ErrClosed
	}
	if !c.inHandshake.Load() {
		c.all.lateHandshakes.Add(1)
		return errHandshakeWait
	}

	delay, cancel := context.WithTimeout(c.ctx, maxHandshakeDelay)
	defer cancel()
	c.all.node.pass(delay)
	return nil
}

// endHandshake releases the slot that [Conn.BeforeHandshake] has kept, if any.
func (c *Conn) endHandshake() {
	if c.inHandshake.CompareAndSwap(true, false) {
		c.all.handshakes.release()
	}
}
