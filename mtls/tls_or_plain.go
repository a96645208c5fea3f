package mtls

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"time"

	"github.com/musterhq/muster/auth"
)

const (
	// tlsStart is the first byte of each TLS connection: the record type "handshake". Only this byte
	// decides the protocol, however late it arrives.
	tlsStart = 0x16

	// plainIdleTimeout is how long a connection may stay silent while plain callers are admitted.
	// Their pools open connections before they need them, and that of net/http keeps one for 90 s.
	plainIdleTimeout = 2 * time.Minute

	// startBytes is the size of the first read. One byte would do, but careless applications expect
	// a whole request from their first read.
	startBytes = 4 << 10
)

// errNoData means that a connection has ended before its first byte, as the probe of a port does.
var errNoData = errors.New("connection closed before any data was received")

// open finds out who the caller is, and returns an error unless the server admits it.
func (c *Incoming) open(ctx context.Context) error {
	defer context.AfterFunc(ctx, c.reset)()
	waiting, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	if err := c.server.Await(waiting); err != nil {
		return err
	}

	first, err := c.readStart()
	if err != nil {
		return err
	}
	peeked := &peekedConn{Conn: c.raw, first: first}
	c.Conn.Conn = peeked
	if first[0] == tlsStart {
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

// readStart returns the first data of the caller, which have at least one byte.
func (c *Incoming) readStart() ([]byte, error) {
	timeout := plainIdleTimeout
	if c.server.refuses(auth.Peer{}) {
		timeout = handshakeTimeout
	}
	if err := c.raw.SetReadDeadline(time.Now().Add(timeout)); err != nil {
		return nil, err
	}

	first := make([]byte, startBytes)
	n, err := io.ReadAtLeast(c.raw, first, 1)
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return nil, fmt.Errorf("no data received from caller within %s; "+
			"if the protocol requires the server to send data first, the caller must use mTLS", timeout)
	case err != nil:
		return nil, errNoData
	}
	return first[:n], c.raw.SetReadDeadline(time.Time{})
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
