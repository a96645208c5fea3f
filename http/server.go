package http

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	nethttp "net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/internal/traffic"
)

// These limits are the same for every node, so they are not settings.
const (
	maxBody      = 64 << 10 // bytes of a body
	maxBatchBody = 1 << 20  // bytes of a body with many operations
	maxHeader    = 16 << 10 // bytes of all headers; net/http adds 4 KiB

	headerTimeout  = 5 * time.Second  // to receive the headers
	requestTimeout = 15 * time.Second // to receive headers and body
	idleTimeout    = 60 * time.Second // between two requests of a connection

	// responseTimeout is how long a client may take to receive a response. Handlers that wait first add the time of the
	// wait.
	responseTimeout = 15 * time.Second

	// writeTimeout is how long a write may take. It includes an election, for which a write waits up to 7 s.
	writeTimeout = 15 * time.Second

	// queryTimeout is how long a request to other nodes may take, for example to confirm a read index.
	queryTimeout = 10 * time.Second

	// shutdownDelay is how long a stopping server still accepts requests. It closes each connection after the response. If
	// it closed them at once, clients could not know whether requests in transit were handled.
	shutdownDelay = 250 * time.Millisecond
)

// Config is the configuration of a [Server].
type Config struct {
	// Node answers the requests. Required.
	Node Node

	// Traffic receives call reports and counts watches. Nil means a new monitor that asks no other nodes.
	Traffic *traffic.Monitor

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
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Metrics == nil {
		c.Metrics = prometheus.NewRegistry()
	}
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
			WriteTimeout:      requestTimeout + responseTimeout, // counts from the end of the headers
			IdleTimeout:       idleTimeout,
			MaxHeaderBytes:    maxHeader,
			ErrorLog:          slog.NewLogLogger(c.Logger.Handler(), slog.LevelWarn),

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

// Shutdown ends watches and waiting reads, makes /readyz fail, accepts requests for another 250 ms, and waits until all are
// answered. If ctx ends first, Shutdown closes the connections and returns an error.
func (s *Server) Shutdown(ctx context.Context) error {
	s.handler.stop()
	select {
	case <-time.After(shutdownDelay):
	case <-ctx.Done():
	}
	if err := s.http.Shutdown(ctx); err != nil {
		return errors.Join(fmt.Errorf("http: requests were interrupted: %w", err), s.http.Close())
	}
	return nil
}

var errStopping = fmt.Errorf("%w: the node is stopping; ask another one", fault.ErrNotReady)

// untilStop returns a context that also ends, with the cause errStopping, when the server stops. Call cancel when the
// context is not needed any more.
func (h *handler) untilStop(ctx context.Context) (_ context.Context, cancel context.CancelFunc) {
	ctx, cancelCause := context.WithCancelCause(ctx)
	unregister := h.afterStop(func() { cancelCause(errStopping) })
	return ctx, func() {
		unregister()
		cancelCause(nil)
	}
}

// afterStop calls f in a new goroutine when the server stops, unless the returned function is called before.
func (h *handler) afterStop(f func()) (unregister func() bool) {
	return context.AfterFunc(h.stopped, f)
}

func (h *handler) isStopping() bool { return h.stopped.Err() != nil }
