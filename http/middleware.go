package http

import (
	"errors"
	"fmt"
	"log/slog"
	nethttp "net/http"
	"runtime/debug"
	"strings"
	"time"

	"github.com/gorilla/mux"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/http/consul"
	"github.com/musterhq/muster/internal/allowedhost"
	"github.com/musterhq/muster/node"
)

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
	w := &response{
		ResponseWriter:  rw,
		start:           time.Now(),
		route:           routeUnmatched,
		conn:            conn,
		closeConnection: h.node.ShuttingDown,
	}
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
// A handler that reads or writes the state replaces the index with the index of its result.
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

// observe ends the span and updates the metrics after a response, and logs the request at level
// debug.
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

// handlePanic responds to a request whose handler has panicked. If the response has begun, it
// closes the connection, so that the client notices that the response is incomplete.
func (h *handler) handlePanic(w *response, r *nethttp.Request) {
	cause := recover()
	if cause == nil {
		return
	}
	if err, ok := cause.(error); ok && errors.Is(err, nethttp.ErrAbortHandler) {
		panic(cause)
	}
	h.log.LogAttrs(w.caller.LogContext(), slog.LevelError, "panic while serving request",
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

// checkRequest refuses writes that a page of another site sends through a browser, requests for
// another cluster, and bodies that are too large.
func (h *handler) checkRequest(w *response, r *nethttp.Request, maxBody int64) error {
	if err := h.checkOrigin(r); err != nil {
		return err
	}
	if err := h.node.CheckCluster(r.Header.Get(api.HeaderCluster)); err != nil {
		return err
	}
	if r.ContentLength > maxBody {
		return tooLarge(maxBody)
	}
	r.Body = nethttp.MaxBytesReader(w.ResponseWriter, r.Body, maxBody)
	return nil
}

func tooLarge(limit int64) error {
	return api.NewProblem(api.CodeTooLarge, fmt.Sprintf("request body exceeds the limit of %d KiB", limit>>10))
}

// checkSender refuses requests of health checks, and of web pages that use DNS rebinding. A health
// check is recognized by its header. Blocking the addresses of the API would not be enough: clients
// choose the address, method and path of a check, and a node can't know all addresses that lead to
// the API.
func (h *handler) checkSender(r *nethttp.Request) error {
	if r.Header[api.HeaderCheck] != nil {
		return api.NewProblem(api.CodeForbidden,
			"HTTP health checks cannot target the Muster API; use a tcp check instead")
	}
	err := allowedhost.Check(r, h.config.AllowedHosts)
	if err != nil && !strings.EqualFold(r.Host, h.config.Advertised) {
		return api.NewProblem(api.CodeForbidden, err.Error())
	}
	return nil
}
