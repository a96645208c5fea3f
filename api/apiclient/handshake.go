package apiclient

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync/atomic"
)

// handshaker makes the TLS handshakes of a [dialer]. It is safe for concurrent use.
type handshaker struct {
	lastWasHybrid atomic.Bool // the last handshake has used [tls.X25519MLKEM768], as all nodes do
}

// handshake secures a connection to an address, or closes it.
func (h *handshaker) handshake(ctx context.Context, conn net.Conn, address string, base *tls.Config) (net.Conn, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, handshakeTimeout, errors.New("TLS handshake timeout"))
	defer cancel()
	host, _, _ := net.SplitHostPort(address)
	config := base.Clone()
	config.ServerName = cmp.Or(config.ServerName, host)
	if h.lastWasHybrid.Load() && len(config.CurvePreferences) == 0 {
		// These are Go's defaults. Unless they are listed, Go also generates a P-384 key for
		// servers without ML-KEM, which takes a quarter of the handshake's CPU time.
		config.CurvePreferences = []tls.CurveID{
			tls.X25519MLKEM768, tls.SecP256r1MLKEM768, tls.SecP384r1MLKEM1024,
			tls.CurveP384, tls.CurveP521, tls.X25519, tls.CurveP256,
		}
	}
	secure := tls.Client(conn, config)
	if err := secure.HandshakeContext(ctx); err != nil {
		_ = conn.Close()
		if cause := context.Cause(ctx); cause != nil {
			return nil, cause
		}
		return nil, err
	}
	h.lastWasHybrid.Store(secure.ConnectionState().CurveID == tls.X25519MLKEM768)
	return secure, nil
}
