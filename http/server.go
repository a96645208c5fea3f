package http

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	nethttp "net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/internal/pause"
	"github.com/musterhq/muster/node"
)

// shutdownDelay is how long a stopping server still accepts requests. It closes each connection after the response. If
// it closed them at once, clients could not know whether requests in transit were handled.
const shutdownDelay = 250 * time.Millisecond

// Config is the configuration of a [Server].
type Config struct {
	// Node answers the requests. Required.
	Node *node.Node

	// Logger receives internal errors and panics, and every request at level debug. Nil discards them.
	Logger *slog.Logger

	// Metrics is the registry for the metrics of the server, and what /metrics shows. Nil means a new one. Two servers must
	// not share a registry.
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
	handler, err := newHandler(c)
	if err != nil {
		return nil, err
	}
	return &Server{
		handler: handler,
		http: &nethttp.Server{
			Handler:           handler,
			ReadHeaderTimeout: headerTimeout,
			ReadTimeout:       requestTimeout,
			IdleTimeout:       idleTimeout,
			MaxHeaderBytes:    maxHeader,
			ErrorLog:          slog.NewLogLogger(c.Logger.Handler(), slog.LevelWarn),

			// This limits what net/http writes itself, such as 100 Continue. Our responses renew the deadline.
			WriteTimeout: responseTimeout,

			// net/http would answer OPTIONS * without our headers.
			DisableGeneralOptionsHandler: true,
		},
	}, nil
}

// Handler returns the API as a handler.
func (s *Server) Handler() nethttp.Handler { return s.handler }

// Serve accepts connections on l until [Server.Shutdown], and then returns nil. It closes l. It can be called for several
// listeners at the same time.
func (s *Server) Serve(l net.Listener) error {
	if err := s.http.Serve(l); !errors.Is(err, nethttp.ErrServerClosed) {
		return fmt.Errorf("http: serve on %s: %w", l.Addr(), err)
	}
	return nil
}

// Shutdown calls [node.Node.BeginShutdown], accepts requests for another 250 ms, and waits until all are
// answered. If ctx ends first, Shutdown closes the connections and returns an error.
func (s *Server) Shutdown(ctx context.Context) error {
	s.handler.node.BeginShutdown()
	pause.For(ctx, shutdownDelay)
	if err := s.http.Shutdown(ctx); err != nil {
		return errors.Join(fmt.Errorf("http: requests were interrupted: %w", err), s.http.Close())
	}
	return nil
}
