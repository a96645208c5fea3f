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

// isTraced reports whether the requests of a route can have spans. Requests that a client repeats
// or keeps open for as long as it runs have no spans. Requests for unknown paths have none either,
// because such a path may contain a secret.
func isTraced(route string) bool {
	switch route {
	case "heartbeat", "heartbeats", consul.RouteReport, "watch", "acknowledge", "end_watch",
		"metrics", "service_metrics", routeUnmatched, "consul_unmatched", "consul_missing":
		return false
	}
	return !needsNoToken(route)
}

// startSpan returns the request with its span, if it is traced.
// The span has neither the query nor headers, which may have a token.
func (h *handler) startSpan(w *response, r *nethttp.Request, rt route) *nethttp.Request {
	if !h.node.Traces() || !isTraced(rt.name) {
		return r
	}
	if r.Method != rt.method && r.Method != nethttp.MethodHead {
		return r
	}

	// A health report does not start a trace like other writes, because applications send it as
	// often as a heartbeat.
	changes := isWrite(r) && rt.name != "report_health"
	name := r.Method + " " + rt.path
	traceparent := r.Header.Get(span.Header)
	ctx, caller := h.node.StartSpan(r.Context(), w.caller, name, traceparent, changes, trace.WithTimestamp(w.start))
	w.caller = caller
	if caller.Span == nil {
		return r
	}

	path := loggedPath(r)
	path = strings.Clone(path[:min(len(path), maxTracedPath)])
	caller.Span.SetAttributes(
		semconv.HTTPRequestMethodKey.String(r.Method),
		semconv.HTTPRoute(rt.path),
		semconv.URLPath(path),
		semconv.ClientAddress(caller.Address),
	)
	return r.WithContext(ctx)
}

// endSpan ends the span of a request, if it has one.
// By OpenTelemetry's conventions for servers, a status below 500 is not a failure.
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
