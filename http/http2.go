package http

import (
	"crypto/tls"
	nethttp "net/http"
	"slices"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/concurrent"
)

// With HTTP/2, a client needs one TLS handshake for its watch and all its calls. But an event costs
// the node half as much again as with HTTP/1.1. So only clients that ask for HTTP/2 get it.

const (
	protocolHTTP1 = "http/1.1"
	protocolHTTP2 = "h2"

	// maxStreams is the smallest limit that RFC 9113 recommends (section 6.5.2).
	// Clients assume it until they have the settings of the server.
	maxStreams = 100

	// These are the smallest sizes that net/http allows. Each connection can fill both, also that
	// of a client without a token.
	maxFrameSize  = 16 << 10
	receiveWindow = 64 << 10
)

// wantsHTTP2 reports whether a client gets HTTP/2.
func wantsHTTP2(hello *tls.ClientHelloInfo) bool {
	offers := func(protocol string) bool { return slices.Contains(hello.SupportedProtos, protocol) }
	return offers(protocolHTTP2) && (offers(api.PreferHTTP2) || !offers(protocolHTTP1))
}

// offerHTTP2 returns a configuration that chooses HTTP/2 for the clients that want it. The function
// GetConfigForClient of config must return the configuration for the others.
func offerHTTP2(config *tls.Config) *tls.Config {
	offering := config.Clone()
	offering.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		chosen, err := config.GetConfigForClient(hello)
		if err != nil || !wantsHTTP2(hello) {
			return chosen, err
		}
		chosen = chosen.Clone()
		chosen.NextProtos = []string{protocolHTTP2}
		return chosen, nil
	}
	return offering
}

// newHTTP2Server returns a server for the connections that have chosen HTTP/2 in a handshake with
// http1. It must serve the returned queue. One server can't do both, because the limits differ.
func newHTTP2Server(http1 *nethttp.Server) (*nethttp.Server, *concurrent.ConnQueue) {
	queue := concurrent.NewConnQueue(nil)
	http1.TLSNextProto = map[string]func(*nethttp.Server, *tls.Conn, nethttp.Handler){
		protocolHTTP2: func(_ *nethttp.Server, conn *tls.Conn, _ nethttp.Handler) {
			queue.Put(conn)
			<-layersOf(conn).counted.Context().Done() // http1 closes the connection after this function.
		},
	}

	// The server has no WriteTimeout, because that would also end a request that still waits.
	return &nethttp.Server{
		Handler:     countStreams(http1.Handler),
		ConnContext: withHTTP2Connection,
		ConnState:   trackIdle,
		ReadTimeout: requestTimeout,
		IdleTimeout: idleTimeout,
		ErrorLog:    http1.ErrorLog,

		// The long URL of a watch is not allowed. Nothing shows which of the received bytes are
		// headers, so they can't count in a quota.
		MaxHeaderBytes: maxHeader,

		HTTP2: &nethttp.HTTP2Config{
			MaxConcurrentStreams:          maxStreams,
			MaxReadFrameSize:              maxFrameSize,
			MaxReceiveBufferPerConnection: receiveWindow,
			MaxReceiveBufferPerStream:     receiveWindow,

			// The deadline of a stream can't end a write to a client that reads nothing.
			WriteByteTimeout: eventTimeout,
		},
		DisableGeneralOptionsHandler: true,
	}, queue
}

// countStreams makes each request count as a connection, in the limit and in the queues for the
// CPUs. So a client can't take more with HTTP/2 than with HTTP/1.
func countStreams(next nethttp.Handler) nethttp.Handler {
	return nethttp.HandlerFunc(func(w nethttp.ResponseWriter, r *nethttp.Request) {
		conn := r.Context().Value(connectionKey{}).(connection).counted
		conn.BeginStream()
		defer conn.EndStream()
		next.ServeHTTP(w, r)
	})
}
