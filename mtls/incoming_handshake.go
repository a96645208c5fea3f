package mtls

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/auth"
)

const (
	// plainAfter is the silence after which a connection counts as plain.
	// In protocols such as SMTP, the server speaks first.
	plainAfter = 250 * time.Millisecond

	// refuseAfter takes the place of plainAfter if the rules refuse plain connections. No allowed caller waits for
	// the server to speak first then, so a handshake whose first packet was lost can get more time.
	refuseAfter = 2 * time.Second

	// startBytes is the size of the first read. One byte would do, but careless applications expect a whole request
	// from their first read.
	startBytes = 4 << 10

	// maxHandshakeBytes limits what a caller sends before it is authenticated. The SDK sends about 2 KiB.
	maxHandshakeBytes = 32 << 10
)

// tlsStart begins each TLS connection: the record type "handshake", and the major version.
var tlsStart = []byte{0x16, 0x03}

// Incoming is a connection of a [Listener].
type Incoming struct {
	Conn
	server    *Server
	peer      auth.Peer // zero for a plain connection
	hasStatus bool      // whether the caller waits for the status byte

	// silent is set if the connection counts as plain because the caller has sent nothing, until the first data arrive.
	silent atomic.Bool

	// notACaller keeps the connection out of reports and logs. It is set if the connection has ended without data, as
	// a port check does, or if it has begun TLS too late.
	notACaller atomic.Bool
}

func newIncoming(s *Server, raw net.Conn) *Incoming {
	return &Incoming{Conn: Conn{Conn: raw, raw: raw}, server: s}
}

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

// awaitClose gives a refused caller a moment to read the TLS alert.
// A close with unread data is a reset, which can overtake the alert.
func (c *Incoming) awaitClose() {
	_ = c.raw.SetReadDeadline(time.Now().Add(plainAfter))
	_, _ = io.CopyN(io.Discard, c.raw, maxHandshakeBytes)
}

// readStart returns the first data of the caller, or none if the caller is silent, or has closed its sending side.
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

func (c *Incoming) handshake(ctx context.Context, peeked *peekedConn) error {
	config := &tls.Config{
		MinVersion:                  tls.VersionTLS13,
		Certificates:                []tls.Certificate{c.server.id.State().Certificate.Pair},
		ClientAuth:                  tls.RequireAnyClientCert,
		SessionTicketsDisabled:      true, // A resumed session could outlast its certificate.
		DynamicRecordSizingDisabled: true,
		VerifyConnection: func(s tls.ConnectionState) (err error) {
			c.peer, err = c.server.id.verify(ctx, s.PeerCertificates, x509.ExtKeyUsageClientAuth)
			if err != nil {
				return err
			}
			if s.NegotiatedProtocol != protocol && c.server.refuses(c.peer) {
				// This caller gets no status byte, so it needs a TLS alert, and only an error during the handshake
				// becomes one. The caller has not proved yet that it has the key of its certificate, so the report
				// may get a wrong name.
				return c.server.admit(c)
			}
			return nil
		},
	}
	withProtocols := func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		// The listener does not know what the application speaks. HTTP/1 is likely if the caller has a choice. gRPC
		// offers only h2, and needs it. If the caller offers none of these, it gets its first choice.
		firstChoice := hello.SupportedProtos[:min(1, len(hello.SupportedProtos))]
		config.NextProtos = slices.Concat([]string{protocol, HTTP1, HTTP2}, firstChoice)
		return config, nil
	}

	secure := tls.Server(peeked, &tls.Config{GetConfigForClient: withProtocols})
	peeked.limit = &io.LimitedReader{R: c.raw, N: maxHandshakeBytes}
	if err := secure.HandshakeContext(ctx); err != nil {
		return err
	}
	peeked.limit = nil
	c.hasStatus = c.setTLS(secure)
	return nil
}

// sendStatus sends the status byte if the caller waits for it. It does not block, because the socket has room for one
// byte. It ignores an error, because the next read then fails too.
func (c *Incoming) sendStatus(status byte) {
	if c.hasStatus {
		_, _ = c.Write([]byte{status})
	}
}

// Confirm lets the caller begin to send.
func (c *Incoming) Confirm() { c.sendStatus(statusAccepted) }

// Decline tells the caller that the application can't be reached, and closes the connection.
func (c *Incoming) Decline() {
	c.sendStatus(statusUnreachable)
	if !c.hasStatus {
		c.reset()
	}
	_ = c.Close()
}

// Read implements [net.Conn].
func (c *Incoming) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n == 0 {
		return n, err
	}
	wasSilent := c.silent.Swap(false)
	if wasSilent && bytes.HasPrefix(p[:n], tlsStart) {
		// The handshake has come too late, so the caller will connect again. If this connection were reported as a
		// plain caller, it would keep 'muster enforce' from working for a day.
		c.notACaller.Store(true)
	}
	return n, err
}

// Close implements [net.Conn].
func (c *Incoming) Close() error {
	c.server.remove(c)
	return c.Conn.Close()
}

// LocalAddr carries the identity of the caller, for [CallerAt]. net/http and gRPC pass this value on to their handlers.
func (c *Incoming) LocalAddr() net.Addr {
	if c.peer.Name == "" || c.peer.Name == auth.NodeName {
		return c.raw.LocalAddr()
	}
	return localAddr{Addr: c.raw.LocalAddr(), caller: c.peer.Name}
}

type localAddr struct {
	net.Addr
	caller string
}

// CallerAt returns the calling service from the result of [Incoming.LocalAddr], or "" if the caller is no service.
func CallerAt(local net.Addr) string {
	address, _ := local.(localAddr)
	return address.caller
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
