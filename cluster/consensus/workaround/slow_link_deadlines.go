package workaround

import (
	"net"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// progressTimeout is how long a message may make no progress.
	progressTimeout = 10 * time.Second

	// Bytes that were written may still be in the buffers of the kernel or of a proxy. The sender
	// allows them the time that they need at minBytesPerSecond, up to maxBufferTime. The receiver
	// of a large snapshot also needs this time to install it.
	minBytesPerSecond = 32 << 10
	maxBufferTime     = 2 * time.Minute
)

// deadlineLayer gives the connections of Raft deadlines that count from the last progress. Raft
// itself has one deadline for a whole request at the sender, so a large request never passes a slow
// link. At the receiver, Raft has no deadline.
type deadlineLayer struct{ raft.StreamLayer }

func (l deadlineLayer) Dial(address raft.ServerAddress, _ time.Duration) (net.Conn, error) {
	conn, err := l.StreamLayer.Dial(address, progressTimeout)
	if err != nil {
		return nil, err
	}
	return &senderConn{Conn: conn}, nil
}

func (l deadlineLayer) Accept() (net.Conn, error) {
	conn, err := l.StreamLayer.Accept()
	if err != nil {
		return nil, err
	}
	return &receiverConn{Conn: conn}, nil
}

// senderConn writes requests and reads responses. Raft uses it on one goroutine at a time.
type senderConn struct {
	net.Conn
	written int // bytes of the current request
}

func (c *senderConn) Write(b []byte) (int, error) {
	c.written += len(b)
	bufferTime := min(time.Second/minBytesPerSecond*time.Duration(c.written), maxBufferTime)
	// The deadline also covers reading the response.
	if err := c.SetDeadline(time.Now().Add(progressTimeout + bufferTime)); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}

func (c *senderConn) Read(b []byte) (int, error) {
	c.written = 0
	return c.Conn.Read(b)
}

// receiverConn reads requests and writes responses. Between two requests, it may be idle forever.
// It is used on one goroutine at a time.
type receiverConn struct {
	net.Conn
	inRequest bool

	// err is the first error of a read. All later reads return it, so that the rest of a broken
	// request is not taken for the next request.
	err error
}

func (c *receiverConn) Read(b []byte) (n int, err error) {
	var deadline time.Time
	if c.inRequest {
		deadline = time.Now().Add(progressTimeout)
	}
	if c.err == nil {
		c.err = c.SetReadDeadline(deadline)
	}
	if c.err == nil {
		n, c.err = c.Conn.Read(b)
	}
	c.inRequest = c.inRequest || n > 0
	return n, c.err
}

func (c *receiverConn) Write(b []byte) (int, error) {
	c.inRequest = false
	return c.Conn.Write(b)
}
