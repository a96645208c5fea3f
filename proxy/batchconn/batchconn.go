// Package batchconn combines the small writes of a connection into fewer system calls.
//
// The HTTP/2 client of net/http writes each frame by itself, and a unary gRPC request has three. A
// [Conn] sends the frames that its streams produce at the same time together. It uses no timer, so a
// lone frame leaves as soon as a CPU is free.
package batchconn

import (
	"errors"
	"net"
	"runtime"
	"sync"
	"time"
)

const (
	// batchSize fits into one segment on loopback, which has just under 64 KiB.
	batchSize = 62 << 10

	// yields is how often the goroutines that are ready may run before a batch is sent. A request
	// passes through several of them, so one turn collects fewer frames.
	yields = 3

	// linger limits how long [Conn.Close] waits for a peer that does not read. An HTTP/2 client closes
	// only when its streams have ended, and net/http gives the close of TLS the same time.
	linger = 250 * time.Millisecond
)

type batch struct {
	data [batchSize]byte
	size int
}

var batches = sync.Pool{New: func() any { return new(batch) }}

// Conn is a connection that writes in the background. It behaves like a socket whose send buffer is
// two batches larger: a successful Write does not mean that the peer gets the data, and an error
// appears at a later Write. The write deadline applies to the writes in the background.
//
// A failed write does not close the connection, because the reader must still get what the peer has
// sent, such as a GOAWAY frame that allows a retry. The reader then finds the connection broken.
//
// An idle Conn has neither a buffer nor a goroutine. Only one goroutine at a time may call Write.
// The other methods are safe for concurrent use.
type Conn struct {
	net.Conn

	mu      sync.Mutex
	changed sync.Cond // wakes those that wait for room in next, or for the end of sending
	next    *batch    // nil unless data wait to be sent
	sending bool      // whether [Conn.send] runs
	err     error     // of all later writes
}

// New wraps a connection.
func New(conn net.Conn) *Conn {
	c := &Conn{Conn: conn}
	c.changed.L = &c.mu
	return c
}

// Write adds data to the next batch. It blocks while that is full.
func (c *Conn) Write(p []byte) (n int, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for n < len(p) && c.err == nil {
		if c.next == nil {
			c.next = batches.Get().(*batch)
			c.next.size = 0
		}
		if c.next.size == batchSize {
			c.changed.Wait()
			continue
		}
		copied := copy(c.next.data[c.next.size:], p[n:])
		c.next.size += copied
		n += copied
		if !c.sending {
			c.sending = true
			go c.send()
		}
	}
	return n, c.err
}

// send writes batches until none is left.
func (c *Conn) send() {
	for {
		for range yields {
			runtime.Gosched()
		}
		if hasMore := c.finish(c.write(c.take())); !hasMore {
			return
		}
	}
}

// take removes the next batch, which makes room for Write.
func (c *Conn) take() *batch {
	c.mu.Lock()
	defer c.mu.Unlock()
	b := c.next
	c.next = nil
	c.changed.Broadcast()
	return b
}

func (c *Conn) write(b *batch) error {
	defer batches.Put(b)
	_, err := c.Conn.Write(b.data[:b.size])
	return err
}

// finish records the result of a write, and reports whether another batch is to be sent.
func (c *Conn) finish(err error) (hasMore bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.err = err
	c.sending = c.next != nil && err == nil
	c.changed.Broadcast()
	return c.sending
}

// Flush waits until the underlying connection has taken all data, or has returned an error.
func (c *Conn) Flush() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.flush()
}

// flush is [Conn.Flush] for a caller that holds c.mu.
func (c *Conn) flush() error {
	for c.sending {
		c.changed.Wait()
	}
	return c.err
}

// Close sends the remaining data and closes the connection. It returns an error if some were not
// sent.
func (c *Conn) Close() error {
	_ = c.SetWriteDeadline(time.Now().Add(linger)) // If that fails, so does the write.
	c.mu.Lock()
	err := c.flush()
	if err == nil {
		c.err = &net.OpError{Op: "write", Net: "tcp", Addr: c.RemoteAddr(), Err: net.ErrClosed}
	}
	c.mu.Unlock()
	return errors.Join(err, c.Conn.Close())
}
