package http

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	nethttp "net/http"
	"net/netip"
	"runtime/debug"
	"time"

	"github.com/gorilla/mux"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/http/consul"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/ratelog"
	"github.com/musterhq/muster/node"
)

// shutdownDelay is how long a stopping server still accepts requests. It closes each connection after the response. If
// it closed them immediately, clients could not know whether requests in transit were handled.
const shutdownDelay = 250 * time.Millisecond

// Config is the configuration of a [Server].
type Config struct {
	// Node handles the requests. Required.
	Node *node.Node

	// TrustedProxies are the networks of the load balancers whose header X-Forwarded-For names the client.
	TrustedProxies []netip.Prefix

	// AllowedHosts are the domain names of the API; see [allowedhost.Check].
	// The host:port in Advertised is allowed too.
	AllowedHosts []string
	Advertised   string

	// DNSAddr is where the node serves DNS, or "". Consul's API tells it to clients.
	DNSAddr string

	// Logger receives internal errors and panics, and every request at level debug. Nil discards them.
	Logger *slog.Logger

	// Metrics is the registry for the metrics of the server, and what /metrics shows. Nil means a new one.
	// Two servers must not share a registry.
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
			ErrorLog:          slog.NewLogLogger(ratelog.New(c.Logger).Handler(), slog.LevelWarn), // gets each failed TLS handshake

			// This limits what net/http writes itself, such as 100 Continue. Our responses renew the deadline.
			WriteTimeout: responseTimeout,

			// net/http would respond to OPTIONS * without our headers.
			DisableGeneralOptionsHandler: true,
		},
	}, nil
}

// Handler returns the API as a handler.
func (s *Server) Handler() nethttp.Handler { return s.handler }

// Serve accepts connections on l until [Server.Shutdown], and then returns nil. It closes l. It can be called for
// several listeners at the same time.
func (s *Server) Serve(l net.Listener) error { return s.serve(s.handler.node.LimitConnections(l)) }

func (s *Server) serve(l net.Listener) error {
	if err := s.http.Serve(l); !errors.Is(err, nethttp.ErrServerClosed) {
		return fmt.Errorf("http: serve on %s: %w", l.Addr(), err)
	}
	return nil
}

// Shutdown calls [node.Node.BeginShutdown], accepts requests for another 250 ms, and waits until all are
// served. If ctx ends first, Shutdown closes the connections and returns an error.
func (s *Server) Shutdown(ctx context.Context) error {
	s.handler.node.BeginShutdown()
	concurrent.Sleep(ctx, shutdownDelay)
	if err := s.http.Shutdown(ctx); err != nil {
		return errors.Join(fmt.Errorf("http: requests were interrupted: %w", err), s.http.Close())
	}
	return nil
}

// handler serves all requests.
type handler struct {
	node           *node.Node
	log            *slog.Logger
	router         *mux.Router
	consul         *consul.API
	config         Config
	origins        *nethttp.CrossOriginProtection
	metrics        *metrics
	metricsHandler nethttp.Handler
}

// ServeHTTP responds to a request.
func (h *handler) ServeHTTP(rw nethttp.ResponseWriter, r *nethttp.Request) {
	conn, _ := r.Context().Value(connectionKey{}).(connection)
	w := &response{ResponseWriter: rw, start: time.Now(), route: routeUnmatched, conn: conn, closeConnection: h.node.ShuttingDown}
	h.metrics.inFlight.Inc()
	defer h.observe(w, r)
	defer h.handlePanic(w, r)
	h.setCommonHeaders(w)
	if err := h.checkSender(r); err != nil {
		h.writeError(w, r, err)
		return
	}
	if headerTooLarge(r) {
		w.Header().Set("Connection", "close")
		nethttp.Error(w, "431 Request Header Fields Too Large", nethttp.StatusRequestHeaderFieldsTooLarge)
		return
	}
	if rt, ok := h.consul.Find(r); ok {
		h.serveConsul(w, r, rt)
	} else {
		h.router.ServeHTTP(w, r)
	}
}

// setCommonHeaders sets the headers of every response.
// Handlers that return a certain state, or write, set the index again.
func (h *handler) setCommonHeaders(w *response) {
	header := w.Header()
	header.Set("Cache-Control", "no-store")
	header.Set("X-Content-Type-Options", "nosniff")
	header.Set(api.HeaderNode, h.node.Name())
	if cluster := h.node.ClusterID(); cluster != "" {
		header.Set(api.HeaderCluster, cluster)
	}
	if leader := h.node.LeaderURL(); leader != "" {
		header.Set(api.HeaderLeader, leader)
	}
	w.setIndex(h.node.Applied())
}

// observe ends the span and updates the metrics after a response, and logs the request at level debug.
func (h *handler) observe(w *response, r *nethttp.Request) {
	duration := time.Since(w.start)
	endSpan(w)
	h.metrics.inFlight.Dec()
	h.metrics.observe(w, r, duration)
	if w.slowClient {
		h.node.CountSlowClient()
	}
	if !h.log.Enabled(r.Context(), slog.LevelDebug) {
		return
	}
	h.log.LogAttrs(w.caller.LogContext(), slog.LevelDebug, "request",
		slog.String("route", w.route),
		slog.String("method", r.Method),
		slog.String("path", loggedPath(r)),
		slog.Int("status", w.status),
		slog.Int64("bytes", w.bytes),
		slog.Duration("duration", duration),
		slog.String("from", r.RemoteAddr),
	)
}

// handlePanic responds to a request whose handler has panicked. If the response has begun, it closes the connection, so
// that the client notices that the response is incomplete.
func (h *handler) handlePanic(w *response, r *nethttp.Request) {
	cause := recover()
	if cause == nil {
		return
	}
	if err, ok := cause.(error); ok && errors.Is(err, nethttp.ErrAbortHandler) {
		panic(cause)
	}
	h.log.LogAttrs(w.caller.LogContext(), slog.LevelError, "panic in a request",
		slog.String("route", w.route), slog.String("path", loggedPath(r)),
		slog.Any("panic", cause), slog.String("stack", string(debug.Stack())))
	if w.status != 0 {
		panic(nethttp.ErrAbortHandler)
	}
	h.writeError(w, r, fault.Unknown(fmt.Errorf("panic: %v", cause)))
}

// serveRoute returns a handler that serves a route and writes its error.
func (h *handler) serveRoute(rt route) nethttp.Handler {
	return nethttp.HandlerFunc(func(rw nethttp.ResponseWriter, r *nethttp.Request) {
		w := rw.(*response) // from ServeHTTP
		if err := h.serve(w, r, rt, bearerToken(r)); err != nil {
			h.writeError(w, r, err)
		}
	})
}

// serve authenticates, checks and admits a request, and calls the handler of its route.
func (h *handler) serve(w *response, r *nethttp.Request, rt route, token auth.Secret) (err error) {
	w.route = rt.name
	if !needsNoToken(rt.name) {
		w.caller, err = h.authenticate(r, rt.name, token)
	}
	if err == nil {
		r = h.startSpan(w, r, rt)
		err = h.checkRequest(w, r, rt.maxBody)
	}
	if err == nil && !needsNoToken(rt.name) {
		err = h.admit(w, r, rt)
		defer w.caller.Release()
	}
	if err != nil {
		return err
	}
	return rt.handle(w, r)
}

// checkRequest refuses writes that a page of another site sends through a browser, requests for another cluster, and
// bodies that are too large.
func (h *handler) checkRequest(w *response, r *nethttp.Request, maxBody int64) error {
	if err := cmp.Or(h.checkOrigin(r), h.node.CheckCluster(r.Header.Get(api.HeaderCluster))); err != nil {
		return err
	}
	if r.ContentLength > maxBody {
		return tooLarge(maxBody)
	}
	r.Body = nethttp.MaxBytesReader(w.ResponseWriter, r.Body, maxBody)
	return nil
}

func tooLarge(limit int64) error {
	return api.NewProblem(api.CodeTooLarge, fmt.Sprintf("the body is larger than the limit of %d KiB", limit>>10))
}
