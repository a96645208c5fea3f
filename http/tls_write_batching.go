package http

import (
	"bytes"
	"net"
	"sync"

	"golang.org/x/sync/semaphore"
)

type batchingListener struct {
	net.Listener
	batches *semaphore.Weighted
}

func (l batchingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &batchingConn{Conn: conn, batches: l.batches}, nil
}

// batchingConn is a connection below TLS that can send several records together. Package tls makes
// a system call for each record of 16 KiB, which costs more than the encryption.
type batchingConn struct {
	net.Conn
	batches *semaphore.Weighted // of all connections

	mu      sync.Mutex    // needed because a Read of package tls may also write
	pending *bytes.Buffer // nil outside a batch
}

const (
	// minBatch is the size of the smallest body that is sent in a batch.
	// A smaller response fits into the buffer of net/http, and so into one record.
	minBatch = 3 << 10

	// maxBatch is how many bytes a connection collects before it sends them.
	maxBatch = 64 << 10

	// maxBatches limits the batches in progress, because a client that does not read keeps its
	// batch in memory.
	maxBatches = 64
)

var buffers = sync.Pool{New: func() any { return new(bytes.Buffer) }}

// batch calls write, collects the records that it writes, and then sends them together. After an
// error it closes the connection, because TLS does not know that records are lost. If there are too
// many batches, it only calls write.
func (c *batchingConn) batch(write func() error) error {
	if !c.batches.TryAcquire(1) {
		return write()
	}
	defer c.batches.Release(1)

	c.mu.Lock()
	c.pending = buffers.Get().(*bytes.Buffer)
	c.mu.Unlock()

	err := write()

	c.mu.Lock()
	defer c.mu.Unlock()
	if err == nil {
		_, err = c.pending.WriteTo(c.Conn)
	}
	if err != nil {
		_ = c.Close()
	}
	c.pending.Reset()
	buffers.Put(c.pending)
	c.pending = nil
	return err
}

func (c *batchingConn) Write(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.pending == nil {
		return c.Conn.Write(b)
	}
	if c.pending.Len()+len(b) > maxBatch {
		if _, err := c.pending.WriteTo(c.Conn); err != nil {
			return 0, err
		}
	}
	return c.pending.Write(b)
}
