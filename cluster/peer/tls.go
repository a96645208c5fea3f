package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/concurrent"
)

// tlsConn is a connection between nodes with mutual TLS.
type tlsConn struct {
	net.Conn             // a [tls.Conn]
	raw      net.Conn    // the connection below TLS
	config   *tls.Config // the configuration that the handshake has used

	stopWatching context.CancelFunc
	untrusted    atomic.Bool // the connection will soon be closed; see [tlsConn.closeWhenUntrusted]
}

// Close sends no TLS alert, because that can block for seconds.
// Raft and HTTP/2 notice a truncated message themselves.
func (c *tlsConn) Close() error {
	c.stopWatching()
	return c.raw.Close()
}

// DialTLS starts TLS on a connection to another node. The context limits the handshake.
// After an error, the connection is closed.
func DialTLS(ctx context.Context, raw net.Conn, dir *auth.NodeDir) (net.Conn, error) {
	return startTLS(ctx, context.Background(), tls.Client, raw, dir)
}

// startTLS makes the handshake of one side, and watches both certificates until the connection is
// closed or watch ends.
func startTLS(
	ctx, watch context.Context, side func(net.Conn, *tls.Config) *tls.Conn, raw net.Conn, dir *auth.NodeDir,
) (net.Conn, error) {
	config := dir.PeerConfig()
	conn := side(raw, config)
	if err := conn.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		return nil, err
	}

	watch, stop := context.WithCancel(watch)
	c := &tlsConn{Conn: conn, raw: raw, config: config, stopWatching: stop}
	theirs := conn.ConnectionState().PeerCertificates
	go c.closeWhenUntrusted(watch, func() bool {
		_, err := dir.Identify(theirs, auth.RoleNode)
		return err == nil && dir.Err() == nil
	})
	return c, nil
}

// hello is a byte that the port sends back if a connection starts with it.
const hello = 'H'

// dialTLS is like [DialTLS], and also waits until the other node has accepted the certificate of
// this one. In TLS 1.3, only the first read shows a refusal, and net/http would often report it as
// a broken connection.
func (p *Port) dialTLS(ctx context.Context, raw net.Conn) (net.Conn, error) {
	conn, err := startTLS(ctx, p.open, tls.Client, raw, p.config.TLS)
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()

	_, _ = conn.Write([]byte{hello}) // If the write fails, the read fails too, with a more useful error.
	if _, err := conn.Read(make([]byte, 1)); err != nil {
		_ = conn.Close()
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		return nil, err
	}
	return conn, nil
}

// acceptTLS starts TLS on a connection from another node. It returns nil, and closes the
// connection, if the other side is not a node of this cluster.
func (p *Port) acceptTLS(raw net.Conn) net.Conn {
	ctx, cancel := context.WithTimeout(p.open, preambleTimeout)
	defer cancel()
	conn, err := startTLS(ctx, p.open, tls.Server, raw, p.config.TLS)
	if err == nil {
		return conn
	}

	// Port scans, health checks and nodes that stop just end the connection, which is not worth a
	// warning.
	_, isNetworkError := errors.AsType[*net.OpError](err)
	disconnected := isNetworkError || errors.Is(err, io.EOF)
	if !disconnected && ctx.Err() == nil {
		p.refusals.Warn("rejected peer connection: no valid node certificate for this cluster",
			"from", raw.RemoteAddr(), "error", err)
	}
	return nil
}

// trustInterval is the shortest time between two checks of a connection's certificate.
// The longest is twice as long.
const trustInterval = time.Second

// closeWhenUntrusted closes the connection 1 to 4 s after the other side's certificate has expired
// or its CA was removed. Otherwise the thief of a key could use an open connection forever. It also
// closes the connection if this node's current certificate has expired. The handshake may have used
// an older certificate that lasts longer, and a leader to which nobody can connect must not stay
// the leader.
//
// After a rotation of certificates, legitimate nodes have untrusted connections too. The delay lets
// their calls finish while new calls use a new connection. The delay is random, so that a leader
// does not lose all Raft connections at the same moment.
func (c *tlsConn) closeWhenUntrusted(ctx context.Context, trusted func() bool) {
	for concurrent.Sleep(ctx, trustInterval+rand.N(trustInterval)) {
		if c.untrusted.Load() {
			_ = c.Close()
			return
		}
		c.untrusted.Store(!trusted())
	}
}

// connKey is the key of the connection in the context of a call.
type connKey struct{}

// isOutdated reports whether a call has come over a connection that one side may soon close: this
// node no longer trusts the caller's certificate, or has loaded new files since the handshake.
func (p *Port) isOutdated(ctx context.Context) bool {
	conn, ok := ctx.Value(connKey{}).(*replayConn).Conn.(*tlsConn)
	if !ok {
		return false
	}
	return conn.untrusted.Load() || conn.config != p.config.TLS.PeerConfig()
}
