package mtls

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"time"

	"github.com/musterhq/muster/auth"
)

const (
	// plainAfter is the silence after which a connection counts as plain.
	// In protocols such as SMTP, the server speaks first.
	plainAfter = 250 * time.Millisecond

	// refuseAfter takes the place of plainAfter if the rules refuse plain connections. No allowed
	// caller waits for the server to speak first then, so a handshake whose first packet was lost
	// can get more time.
	refuseAfter = 2 * time.Second

	// startBytes is the size of the first read. One byte would do, but careless applications expect
	// a whole request from their first read.
	startBytes = 4 << 10
)

// tlsStart begins each TLS connection: the record type "handshake", and the major version.
var tlsStart = []byte{0x16, 0x03}

// open finds out who the caller is, and returns an error unless the server admits it.
func (c *Incoming) open(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, c.reset)()
	if err := c.server.Await(ctx); err != nil {
		return err
	}

	first, err := c.readStart()
	if err != nil {
		return err
	}
	peeked := &peekedConn{Conn: c.raw, first: first}
	c.Conn.Conn = peeked
	if bytes.HasPrefix(first, tlsStart[:1]) {
		if err := c.handshake(ctx, peeked); err != nil {
			c.server.id.handshakeFailed(err)
			c.awaitClose()
			return err
		}
	}

	if err := c.server.admit(c); err != nil {
		c.sendStatus(statusRefused)
		return err
	}
	return nil
}

// readStart returns the first data of the caller, or none if the caller is silent, or has closed
// its sending side.
func (c *Incoming) readStart() ([]byte, error) {
	wait := plainAfter
	if c.server.refuses(auth.Peer{}) {
		wait = refuseAfter
	}
	if err := c.raw.SetReadDeadline(time.Now().Add(wait)); err != nil {
		return nil, err
	}

	first := make([]byte, startBytes)
	n, err := io.ReadAtLeast(c.raw, first, 1)
	c.silent.Store(errors.Is(err, os.ErrDeadlineExceeded))
	c.notACaller.Store(n == 0 && !c.silent.Load())
	if c.notACaller.Load() && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return first[:n], c.raw.SetReadDeadline(time.Time{})
}

// Read implements [net.Conn].
func (c *Incoming) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n == 0 {
		return n, err
	}
	wasSilent := c.silent.Swap(false)
	if wasSilent && bytes.HasPrefix(p[:n], tlsStart) {
		// The handshake has come too late, so the caller will connect again. If this connection
		// were reported as a plain caller, it would keep 'muster enforce' from working for a day.
		c.notACaller.Store(true)
	}
	return n, err
}

// peekedConn is a socket whose first data were read already.
type peekedConn struct {
	net.Conn
	limit *io.LimitedReader // nil except during a handshake

	reading sync.Mutex
	first   []byte
}

func (c *peekedConn) Read(p []byte) (int, error) {
	c.reading.Lock()
	defer c.reading.Unlock()
	if len(c.first) > 0 {
		n := copy(p, c.first)
		c.first = c.first[n:]
		return n, nil
	}
	c.first = nil // frees the buffer
	if c.limit != nil {
		return c.limit.Read(p)
	}
	return c.Conn.Read(p)
}
