package http

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	nethttp "net/http"
	"net/netip"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"golang.org/x/sync/semaphore"

	"github.com/musterhq/muster/http/consul"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/ratelog"
	"github.com/musterhq/muster/node"
)

// shutdownDelay is how long a stopping server still accepts requests. During that time, it closes
// each connection after its next response. If it closed the connections immediately, clients could
// not know whether their requests in transit were handled.
const shutdownDelay = 250 * time.Millisecond

// Config is the configuration of a [Server].
type Config struct {
	// Node handles the requests. Required.
	Node *node.Node

	// TrustedProxies are the networks of the load balancers whose header X-Forwarded-For names the
	// client.
	TrustedProxies []netip.Prefix

	// AllowedHosts are the domain names of the API; see [allowedhost.Check].
	// The host:port in Advertised is allowed too.
	AllowedHosts []string
	Advertised   string

	// DNSAddr is where the node serves DNS, or "". Consul's API tells it to clients.
	DNSAddr string

	// Logger receives internal errors and panics, and every request at level debug.
	// Nil discards them.
	Logger *slog.Logger

	// Metrics is the registry for the metrics of the server, and what /metrics shows. Nil means a
	// new one. Two servers must not share a registry.
	Metrics *prometheus.Registry
}

// Server serves the API of one node.
type Server struct {
	handler *handler
	http    *nethttp.Server
}

// New returns a server that does not listen yet.
func New(c Config) (*Server, error) {
	if c.Node == nil {
		return nil, errors.New("http: Config.Node is required")
	}
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	c.Metrics = cmp.Or(c.Metrics, prometheus.NewRegistry())
	metrics, err := newMetrics(c.Metrics)
	if err != nil {
		return nil, err
	}

	handler := &handler{
		node:    c.Node,
		log:     c.Logger,
		origins: nethttp.NewCrossOriginProtection(),
		metrics: metrics,
		consul:  consul.New(c.Node, c.DNSAddr, c.Logger),
		config:  c,
		// If one metric fails, show the others.
		metricsHandler: promhttp.HandlerFor(c.Metrics, promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError}),
	}
	handler.router = handler.newRouter()

	// Package net/http logs each failed TLS handshake, so the rate of its log is limited.
	errorLog := slog.NewLogLogger(ratelog.New(c.Logger).Handler(), slog.LevelWarn)
	return &Server{
		handler: handler,
		http: &nethttp.Server{
			Handler:           handler,
			ConnContext:       withConnection,
			ConnState:         trackIdle,
			ReadHeaderTimeout: headerTimeout,
			ReadTimeout:       requestTimeout,
			IdleTimeout:       idleTimeout,
			MaxHeaderBytes:    maxHeader + maxWatchQuery,
			ErrorLog:          errorLog,

			// This limits what net/http writes itself, such as 100 Continue.
			// Our responses renew the deadline.
			WriteTimeout: responseTimeout,

			// net/http would respond to OPTIONS * without our headers.
			DisableGeneralOptionsHandler: true,
		},
	}, nil
}

// Handler returns the API as a handler.
func (s *Server) Handler() nethttp.Handler { return s.handler }

// Serve accepts connections on l until [Server.Shutdown], and then returns nil. It closes l. It can
// be called for several listeners at the same time.
func (s *Server) Serve(l net.Listener) error { return s.serve(s.handler.node.LimitConnections(l)) }

// ServeTLS is like [Server.Serve] for HTTPS.
func (s *Server) ServeTLS(l net.Listener, config *tls.Config) error {
	l = batchingListener{
		Listener: s.handler.node.LimitConnections(l),
		batches:  semaphore.NewWeighted(maxBatches),
	}
	return s.serve(tls.NewListener(l, queueHandshakes(config)))
}

func (s *Server) serve(l net.Listener) error {
	if err := s.http.Serve(l); !errors.Is(err, nethttp.ErrServerClosed) {
		return fmt.Errorf("http: serve on %s: %w", l.Addr(), err)
	}
	return nil
}

// Shutdown calls [node.Node.BeginShutdown], accepts requests for another 250 ms, and waits until
// all are served. If ctx ends first, Shutdown closes the connections and returns an error.
func (s *Server) Shutdown(ctx context.Context) error {
	s.handler.node.BeginShutdown()
	concurrent.Sleep(ctx, shutdownDelay)
	if err := s.http.Shutdown(ctx); err != nil {
		return errors.Join(fmt.Errorf("http: shutdown interrupted in-flight requests: %w", err), s.http.Close())
	}
	return nil
}
