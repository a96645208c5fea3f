package mtls

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"slices"
	"time"

	"github.com/musterhq/muster/auth"
)

const (
	// maxHandshakeBytes limits what a caller sends before it is authenticated.
	// The SDK sends about 2 KiB.
	maxHandshakeBytes = 32 << 10

	// alertTime is how long a connection stays open after a failed handshake.
	alertTime = 250 * time.Millisecond
)

// Incoming is a connection of a [Listener].
type Incoming struct {
	Conn
	server    *Server
	peer      auth.Peer // zero for a plain connection
	hasStatus bool      // whether the caller waits for the status byte
}

func newIncoming(s *Server, raw net.Conn) *Incoming {
	return &Incoming{Conn: Conn{Conn: raw, raw: raw}, server: s}
}

// awaitClose gives a refused caller a moment to read the TLS alert.
// A close with unread data is a reset, which can overtake the alert.
func (c *Incoming) awaitClose() {
	_ = c.raw.SetReadDeadline(time.Now().Add(alertTime))
	_, _ = io.CopyN(io.Discard, c.raw, maxHandshakeBytes)
}

func (c *Incoming) handshake(ctx context.Context, peeked *peekedConn) error {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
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
				// This caller gets no status byte, so it needs a TLS alert, and only an error
				// during the handshake becomes one. The caller has not proved yet that it has the
				// key of its certificate, so the report may get a wrong name.
				return c.server.admit(c)
			}
			return nil
		},
	}
	withProtocols := func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		// The listener does not know what the application speaks. HTTP/1 is likely if the caller
		// has a choice. gRPC offers only h2, and needs it. If the caller offers none of these, it
		// gets its first choice.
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

// sendStatus sends the status byte if the caller waits for it. It does not block, because the
// socket has room for one byte. It ignores an error, because the next read then fails too.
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

// Close implements [net.Conn].
func (c *Incoming) Close() error {
	c.server.remove(c)
	return c.Conn.Close()
}

// LocalAddr carries the identity of the caller, for [CallerAt].
// net/http and gRPC pass this value on to their handlers.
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

// CallerAt returns the calling service from the result of [Incoming.LocalAddr], or "" if the caller
// is no service.
func CallerAt(local net.Addr) string {
	address, _ := local.(localAddr)
	return address.caller
}
