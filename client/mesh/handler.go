package mesh

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/felixge/httpsnoop"
	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/lb"
)

// Handler returns a handler that continues the trace of the client and records metrics with otelhttp, and adds the load of
// the server to each response. Clients use the load to choose an instance. It covers only the requests that pass through the
// handler, so wrap the outermost handler of the server. Only the options about telemetry have an effect.
//
// A request is a load until its handler returns, flushes the response or takes over the connection: what follows is a
// stream, and most streams are idle. A request that takes much longer than usual is probably a long poll, and no load
// either.
func Handler(h http.Handler, opts ...Option) http.Handler {
	o := newOptions(opts)
	load := new(serverLoad)
	reporting := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer describe(trace.SpanFromContext(r.Context()), r, o.visibleQuery)
		report := &loadReporter{load: load, writer: w}
		defer time.AfterFunc(load.begin(), func() { report.end(true) }).Stop()
		defer report.end(true) // if the handler panics
		h.ServeHTTP(httpsnoop.Wrap(w, report.hooks()), r)
		report.finish()
	})
	traced := otelhttp.NewHandler(reporting, "",
		otelhttp.WithTracerProvider(o.tracers), otelhttp.WithMeterProvider(o.meters), otelhttp.WithPropagators(o.propagator))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// otelhttp replaces the body. net/http must find its own there, or it waits for a body that it never asked for with
		// 100 Continue. It must find the form, too, to remove its files.
		c := r.WithContext(r.Context())
		defer func() { r.MultipartForm = c.MultipartForm }()
		traced.ServeHTTP(w, c)
	})
}

// describe adds what otelhttp leaves out of a span. The route is known only after the request.
func describe(span trace.Span, r *http.Request, visibleQuery []string) {
	if !span.IsRecording() {
		return
	}
	if r.URL.RawQuery != "" {
		span.SetAttributes(semconv.URLQuery(redactQuery(r.URL.RawQuery, visibleQuery)))
	}
	if at := strings.IndexByte(r.Pattern, '/'); at >= 0 { // A pattern can begin with a method and a host.
		span.SetAttributes(semconv.HTTPRoute(r.Pattern[at:]))
	}
}

// loadReporter counts one request in the load of its server, and adds that load to the headers of the response.
type loadReporter struct {
	load   *serverLoad
	writer http.ResponseWriter
	status int         // 0 until the headers are written
	ended  atomic.Bool // whether the request is no longer a load
}

func (l *loadReporter) hooks() httpsnoop.Hooks {
	return httpsnoop.Hooks{
		WriteHeader: func(next httpsnoop.WriteHeaderFunc) httpsnoop.WriteHeaderFunc {
			return func(status int) {
				if status >= http.StatusOK || status == http.StatusSwitchingProtocols { // Other headers are informational.
					l.report(status)
				}
				next(status)
			}
		},
		Write: func(next httpsnoop.WriteFunc) httpsnoop.WriteFunc {
			return func(p []byte) (int, error) { l.report(http.StatusOK); return next(p) }
		},
		ReadFrom: func(next httpsnoop.ReadFromFunc) httpsnoop.ReadFromFunc {
			return func(r io.Reader) (int64, error) { l.report(http.StatusOK); return next(r) }
		},
		Flush: func(next httpsnoop.FlushFunc) httpsnoop.FlushFunc {
			return func() { l.finish(); next() }
		},
		Hijack: func(next httpsnoop.HijackFunc) httpsnoop.HijackFunc {
			return func() (net.Conn, *bufio.ReadWriter, error) { l.end(false); return next() }
		},
	}
}

// report sets the header with the load, unless the headers were written. It replaces a report that the wrapped handler has
// set: a gateway copies the headers of another server, but a report is for one hop.
func (l *loadReporter) report(status int) {
	if l.status == 0 {
		l.status = status
		l.writer.Header().Set(lb.LoadHeader, l.load.report().String())
	}
}

// finish ends a request whose response is complete, or continues as a stream.
func (l *loadReporter) finish() {
	l.report(http.StatusOK)
	l.end(isFailure(l.status))
}

// end removes the request from the load of the server. Only the first call has an effect.
func (l *loadReporter) end(failed bool) {
	if l.ended.CompareAndSwap(false, true) {
		l.load.end(failed)
	}
}

func isFailure(status int) bool {
	return status >= http.StatusInternalServerError || status == http.StatusTooManyRequests
}
