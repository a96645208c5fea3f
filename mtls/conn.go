package mtls

import (
	"crypto/tls"
	"errors"
	"net"
	"sync/atomic"
	"time"
)

// protocol is the name in ALPN of the protocol with the status byte.
const protocol = "muster/1"

// The values of the status byte.
const (
	statusAccepted byte = iota
	statusRefused
	statusUnreachable
)

// handshakeTimeout limits a handshake with its status byte.
const handshakeTimeout = 10 * time.Second

// Conn is a connection between services, with or without TLS. It hides TLS, so that net/http and
// gRPC treat it like a plain one. It has no method SyscallConn, with which libraries would bypass
// TLS.
type Conn struct {
	net.Conn          // with TLS, or else the same as raw
	raw      net.Conn // the socket

	// closeNotify says whether Close and CloseWrite send the TLS alert close_notify, which other
	// software expects. With muster/1, no alert is sent: if the peer closes its socket with the
	// alert unread, its kernel sends a reset, which can cut off the peer's last response.
	// crypto/tls does not require the alert.
	closeNotify atomic.Bool
}

// setTLS makes the connection use TLS after a handshake.
// It reports whether the peer speaks muster/1.
func (c *Conn) setTLS(secure *tls.Conn) (hasStatus bool) {
	hasStatus = secure.ConnectionState().NegotiatedProtocol == protocol
	c.Conn = secure
	c.closeNotify.Store(!hasStatus)
	return hasStatus
}

// NetConn returns the socket. Do not read or write it.
func (c *Conn) NetConn() net.Conn { return c.raw }

// Close implements [net.Conn].
func (c *Conn) Close() error {
	if c.closeNotify.Load() {
		return c.Conn.Close()
	}
	return c.raw.Close()
}

// CloseWrite is like [net.TCPConn.CloseWrite].
func (c *Conn) CloseWrite() error {
	if c.closeNotify.Load() {
		return c.Conn.(*tls.Conn).CloseWrite()
	}
	if raw, ok := c.raw.(interface{ CloseWrite() error }); ok {
		return raw.CloseWrite()
	}
	return errors.ErrUnsupported
}

// SetLinger is like [net.TCPConn.SetLinger]. After 0, the peer sees Close as an error.
func (c *Conn) SetLinger(seconds int) error {
	if seconds == 0 {
		c.closeNotify.Store(false)
	}
	if raw, ok := c.raw.(interface{ SetLinger(int) error }); ok {
		return raw.SetLinger(seconds)
	}
	return errors.ErrUnsupported
}

// reset closes the socket with a TCP reset, so that the peer can't mistake a cut-off response for a
// complete one. It does not block.
func (c *Conn) reset() {
	_ = c.SetLinger(0)
	_ = c.raw.Close()
}
