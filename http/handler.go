package http

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	nethttp "net/http"
	"runtime/debug"
	"strconv"
	"time"

	"github.com/gorilla/mux"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/internal/traffic"
)

// handler answers all requests.
type handler struct {
	node           Node
	traffic        *traffic.Monitor
	log            *slog.Logger
	router         *mux.Router
	origins        *nethttp.CrossOriginProtection
	metrics        *metrics
	metricsHandler nethttp.Handler

	stopped context.Context // ends when the server stops
	stop    context.CancelFunc
}

func newHandler(c Config) (*handler, error) {
	metrics, err := newMetrics(c.Metrics, c.Node)
	if err != nil {
		return nil, err
	}
	if c.Traffic == nil {
		c.Traffic = traffic.NewMonitor(c.Node.ID(), nil)
	}
	h := &handler{
		traffic: c.Traffic,
		node:    c.Node,
		log:     c.Logger,
		origins: nethttp.NewCrossOriginProtection(),
		metrics: metrics,
		// If one metric fails, show the others.
		metricsHandler: promhttp.HandlerFor(c.Metrics, promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError}),
	}
	h.stopped, h.stop = context.WithCancel(context.Background())
	h.router = h.newRouter()
	return h, nil
}

// ServeHTTP answers a request.
func (h *handler) ServeHTTP(rw nethttp.ResponseWriter, r *nethttp.Request) {
	w := &response{ResponseWriter: rw, route: routeUnmatched, closeConnection: h.isStopping}
	h.metrics.inFlight.Inc()
	defer h.observe(w, r, time.Now())
	defer h.handlePanic(w, r)
	h.setCommonHeaders(w)
	h.router.ServeHTTP(w, r)
}

// setCommonHeaders sets the headers of every response. Handlers that return a certain state, or write, set the index again.
func (h *handler) setCommonHeaders(w *response) {
	header := w.Header()
	header.Set("Cache-Control", "no-store")
	header.Set("X-Content-Type-Options", "nosniff")
	header.Set(api.HeaderNode, h.node.ID())
	if cluster := h.node.ClusterID(); cluster != "" {
		header.Set(api.HeaderCluster, cluster)
	}
	if leader := h.node.LeaderHTTP(); leader != "" {
		header.Set(api.HeaderLeader, leader)
	}
	w.setIndex(h.node.State().Index())
}

// observe updates the metrics after a response, and logs the request at level debug.
func (h *handler) observe(w *response, r *nethttp.Request, start time.Time) {
	duration := time.Since(start)
	h.metrics.inFlight.Dec()
	h.metrics.observe(w, r, duration)
	if !h.log.Enabled(r.Context(), slog.LevelDebug) {
		return
	}
	h.log.LogAttrs(r.Context(), slog.LevelDebug, "request",
		slog.String("route", w.route),
		slog.String("method", r.Method),
		slog.String("path", r.URL.EscapedPath()),
		slog.Int("status", w.status),
		slog.Int64("bytes", w.bytes),
		slog.Duration("duration", duration),
		slog.String("from", r.RemoteAddr),
	)
}

// handlePanic answers a request whose handler has panicked. If the response has begun, it closes the connection, so that the
// client notices that the response is incomplete.
func (h *handler) handlePanic(w *response, r *nethttp.Request) {
	cause := recover()
	if cause == nil {
		return
	}
	if err, ok := cause.(error); ok && errors.Is(err, nethttp.ErrAbortHandler) {
		panic(cause)
	}
	h.log.LogAttrs(r.Context(), slog.LevelError, "panic in a request",
		slog.String("route", w.route), slog.String("path", r.URL.EscapedPath()),
		slog.Any("panic", cause), slog.String("stack", string(debug.Stack())))
	if w.status != 0 {
		panic(nethttp.ErrAbortHandler)
	}
	h.writeError(w, r, fault.Unknown(fmt.Errorf("panic: %v", cause)))
}

// serveRoute returns a handler that checks a request, calls the handler of the route, and writes its error.
func (h *handler) serveRoute(rt route) nethttp.Handler {
	return nethttp.HandlerFunc(func(rw nethttp.ResponseWriter, r *nethttp.Request) {
		w := rw.(*response) // from ServeHTTP
		w.route = rt.name
		err := h.checkRequest(w, r, rt.maxBody)
		if err == nil {
			err = rt.handle(w, r)
		}
		if err != nil {
			h.writeError(w, r, err)
		}
	})
}

// checkRequest refuses writes that a page of another site sends through a browser, requests for another cluster, and bodies
// that are too large.
func (h *handler) checkRequest(w *response, r *nethttp.Request, maxBody int64) error {
	if err := h.origins.Check(r); err != nil {
		return api.NewProblem(api.CodeForbidden, err.Error()+": browsers may write only from pages of this node")
	}
	if err := h.checkCluster(r); err != nil {
		return err
	}
	if r.ContentLength > maxBody {
		return tooLarge(maxBody)
	}
	r.Body = nethttp.MaxBytesReader(w.ResponseWriter, r.Body, maxBody)
	return nil
}

// checkCluster refuses a request that names another cluster than this node's. A node without a cluster refuses too: it may
// join another one before it answers.
func (h *handler) checkCluster(r *nethttp.Request) error {
	expected, ours := r.Header.Get(api.HeaderCluster), h.node.ClusterID()
	switch expected {
	case "", ours:
		return nil
	}
	if ours == "" {
		return fmt.Errorf("%w: this node has not joined a cluster yet, and the request is for cluster %q",
			fault.ErrNotReady, expected)
	}
	return fmt.Errorf("%w: the request is for cluster %q, and this node belongs to cluster %q",
		fault.ErrConflict, expected, ours)
}

func tooLarge(limit int64) error {
	return api.NewProblem(api.CodeTooLarge, fmt.Sprintf("the body is larger than the limit of %d KiB", limit>>10))
}

// writeError answers with a problem document.
func (h *handler) writeError(w *response, r *nethttp.Request, err error) {
	problem := api.ProblemFromError(err)
	if isWrite(r) {
		problem = api.WriteProblemFromError(err)
	}
	if problem.Code == api.CodeInternal {
		h.log.LogAttrs(r.Context(), slog.LevelError, "request failed",
			slog.String("route", w.route), slog.String("path", r.URL.EscapedPath()), slog.Any("error", err))
	}
	if problem.Code.Retryable() {
		w.Header().Set("Retry-After", strconv.Itoa(int(api.RetryAfter.Seconds())))
	}
	body, err := encode(problem)
	if err != nil {
		panic(fmt.Sprintf("encode a problem document: %v", err)) // Strings and numbers can't fail.
	}
	w.writeBody(problem.Status, api.TypeProblem, body)
}

// isWrite reports whether a request may change something. Then an error must say whether it did.
func isWrite(r *nethttp.Request) bool {
	switch r.Method {
	case nethttp.MethodGet, nethttp.MethodHead, nethttp.MethodOptions, nethttp.MethodTrace:
		return false
	default:
		return true
	}
}

// response is a response writer that records what was written, for metrics, logs and panics.
type response struct {
	nethttp.ResponseWriter
	route  string
	status int   // 0 until the response begins
	bytes  int64 // of the body

	closeConnection func() bool // reports whether the connection must be closed after this response; nil means no
}

// Unwrap returns the original writer, for [nethttp.ResponseController].
func (w *response) Unwrap() nethttp.ResponseWriter { return w.ResponseWriter }

func (w *response) WriteHeader(status int) {
	if w.status == 0 {
		w.status = status
		if w.closeConnection != nil && w.closeConnection() {
			w.Header().Set("Connection", "close")
		}
	}
	w.ResponseWriter.WriteHeader(status)
}

func (w *response) Write(b []byte) (int, error) {
	if w.status == 0 {
		w.WriteHeader(nethttp.StatusOK)
	}
	n, err := w.ResponseWriter.Write(b)
	w.bytes += int64(n)
	return n, err
}

// setIndex sets the index of the state that the response shows, or at which the write was committed.
func (w *response) setIndex(index uint64) {
	w.Header().Set(api.HeaderIndex, strconv.FormatUint(index, 10))
}

// extendDeadline allows the response to take d longer than usual.
func (w *response) extendDeadline(d time.Duration) {
	// Writers in tests have no deadline, so ignore the error.
	_ = nethttp.NewResponseController(w).SetWriteDeadline(time.Now().Add(d + responseTimeout))
}

// writeJSON writes v as the whole response.
func (w *response) writeJSON(status int, v any) error {
	body, err := encode(v)
	if err != nil {
		return err
	}
	w.writeBody(status, api.TypeJSON, body)
	return nil
}

// writeBody writes the whole response. It ignores errors: they mean that the client has disconnected.
func (w *response) writeBody(status int, contentType string, body []byte) {
	header := w.Header()
	header.Set("Content-Type", contentType)
	header.Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(status)
	_, _ = w.Write(body)
}

// encode returns v as JSON with a line break at the end, for terminals.
func encode(v any) ([]byte, error) {
	b, err := api.Encode(v)
	return append(b, '\n'), err
}
