package http

import (
	nethttp "net/http"
	"strconv"
	"strings"

	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/http/consul"
	"github.com/musterhq/muster/internal/span"
)

// maxTracedPath limits the bytes of a path in a span. Valid paths are shorter.
const maxTracedPath = 1 << 10

// isTraced reports whether the requests of a route can have spans. Those that repeat or last as long as a client runs
// have none. Neither have unknown paths, which may contain a secret.
func isTraced(route string) bool {
	switch route {
	case "heartbeat", "heartbeats", consul.RouteReport, "watch", "acknowledge", "end_watch", "metrics", "service_metrics",
		routeUnmatched, "consul_unmatched", "consul_missing":
		return false
	}
	return !needsNoToken(route)
}

// startSpan returns the request with its span, if it is traced.
// The span has neither the query nor headers, which may have a token.
func (h *handler) startSpan(w *response, r *nethttp.Request, rt route) *nethttp.Request {
	if !h.node.Traces() || !isTraced(rt.name) || (r.Method != rt.method && r.Method != nethttp.MethodHead) {
		return r
	}
	changes := isWrite(r) && rt.name != "report_health" // Applications send reports like heartbeats.
	ctx, caller := h.node.StartSpan(r.Context(), w.caller, r.Method+" "+rt.path, r.Header.Get(span.Header), changes,
		trace.WithTimestamp(w.start))
	if w.caller = caller; caller.Span == nil {
		return r
	}
	path := loggedPath(r)
	caller.Span.SetAttributes(semconv.HTTPRequestMethodKey.String(r.Method), semconv.HTTPRoute(rt.path),
		semconv.URLPath(strings.Clone(path[:min(len(path), maxTracedPath)])), semconv.ClientAddress(caller.Address))
	return r.WithContext(ctx)
}

// endSpan ends the span of a request, if it has one. By the conventions for servers, a status below 500 is no failure.
func endSpan(w *response) {
	s := w.caller.Span
	if s == nil {
		return
	}
	s.SetAttributes(semconv.HTTPResponseStatusCode(w.status))
	if w.status >= nethttp.StatusInternalServerError {
		span.End(s, strconv.Itoa(w.status))
	} else {
		s.End()
	}
}
