package http

import (
	"context"
	"crypto/tls"
	"net"
	nethttp "net/http"

	"github.com/musterhq/muster/node/quota"
)

// connection has the layers of a request's connection. Requests in tests may have none.
type connection struct {
	counted  *quota.Conn
	batching *batchingConn // nil without TLS
}

func layersOf(conn net.Conn) (c connection) {
	if secured, ok := conn.(*tls.Conn); ok {
		c.batching = secured.NetConn().(*batchingConn)
		conn = c.batching.Conn
	}
	c.counted = conn.(*quota.Conn)
	return c
}

// connectionKey is the key of the [connection] in the context of a request.
type connectionKey struct{}

// withConnection implements [nethttp.Server.ConnContext]. It ends a request when its connection is closed. Package
// net/http notices that only while it reads.
func withConnection(_ context.Context, conn net.Conn) context.Context {
	layers := layersOf(conn)
	return context.WithValue(layers.counted.Context(), connectionKey{}, layers)
}

// queueHandshakes lets each handshake wait for the CPUs when its first message is complete, before the expensive part.
func queueHandshakes(config *tls.Config) *tls.Config {
	queued := config.Clone()
	queued.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if err := hello.Conn.(*batchingConn).Conn.(*quota.Conn).BeforeHandshake(); err != nil {
			_ = hello.Conn.Close() // Otherwise the client gets an alert, and takes it for a fault of its certificate.
			return nil, err
		}
		if config.GetConfigForClient == nil {
			return config, nil
		}
		return config.GetConfigForClient(hello)
	}
	return queued
}

// trackIdle implements [nethttp.Server.ConnState].
func trackIdle(conn net.Conn, state nethttp.ConnState) {
	if state == nethttp.StateActive || state == nethttp.StateIdle {
		layersOf(conn).counted.SetIdle(state == nethttp.StateIdle)
	}
}
