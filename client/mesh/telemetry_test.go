package mesh

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/url"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/internal/client/retry"
	"github.com/musterhq/muster/lb"
)

func newTracer(t *testing.T) (trace.TracerProvider, *tracetest.InMemoryExporter) {
	x := tracetest.NewInMemoryExporter()
	p := sdktrace.NewTracerProvider(sdktrace.WithSyncer(x))
	t.Cleanup(func() { _ = p.Shutdown(t.Context()) })
	return p, x
}

func attributeOf(s *tracetest.SpanStub, key attribute.Key) string {
	for _, a := range s.Attributes {
		if a.Key == key {
			return a.Value.String()
		}
	}
	return ""
}

func checkAttributes(t *testing.T, s *tracetest.SpanStub, want map[attribute.Key]string) {
	t.Helper()
	for key, value := range want {
		if got := attributeOf(s, key); got != value {
			t.Errorf("%s is %q, want %q", key, got, value)
		}
	}
}

// testMeter is a provider whose metrics can be read.
type testMeter struct {
	*metric.MeterProvider
	reader *metric.ManualReader
}

func newMeter() testMeter {
	r := metric.NewManualReader()
	return testMeter{metric.NewMeterProvider(metric.WithReader(r)), r}
}

// read returns the value of each time series by NAME{ATTRIBUTES}. For histograms, this is the count.
func (m testMeter) read(t *testing.T) map[string]int64 {
	t.Helper()
	var got metricdata.ResourceMetrics
	if err := m.reader.Collect(t.Context(), &got); err != nil {
		t.Fatal(err)
	}
	series := map[string]int64{}
	add := func(name string, set attribute.Set, n int64) {
		series[name+"{"+set.Encoded(attribute.DefaultEncoder())+"}"] += n
	}
	for _, s := range got.ScopeMetrics {
		for _, m := range s.Metrics {
			switch d := m.Data.(type) {
			case metricdata.Sum[int64]:
				for _, p := range d.DataPoints {
					add(m.Name, p.Attributes, p.Value)
				}
			case metricdata.Gauge[int64]:
				for _, p := range d.DataPoints {
					add(m.Name, p.Attributes, p.Value)
				}
			case metricdata.Histogram[float64]:
				for _, p := range d.DataPoints {
					add(m.Name, p.Attributes, int64(p.Count))
					if !slices.Equal(p.Bounds, durationBuckets) || m.Unit != "s" {
						t.Errorf("%s in %s has the buckets %v, want %v in seconds", m.Name, m.Unit, p.Bounds,
							durationBuckets)
					}
				}
			}
		}
	}
	return series
}

func (m testMeter) check(t *testing.T, want map[string]int64) {
	t.Helper()
	got := m.read(t)
	for name, n := range want {
		if got[name] != n {
			t.Errorf("%s is %d, want %d; all metrics: %v", name, got[name], n, got)
		}
	}
}

// The connections to the only instance time out, and one of two calls gets its turn.
func TestRejectedCallIsCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, m := newTestService(t), newMeter()
		base := s.serveInMemory(protocols()["HTTP1"], nil)
		tr := s.transport(WithBase(base), WithMeterProvider(m), WithRetries(0), sensitiveBreaker)
		post := step{Method: "POST", Path: "/", Timeout: 2 * time.Second, Times: 2, Parallel: true}
		call := func(int) { post.call(t.Context(), &http.Client{Transport: tr}, "") }
		call(0)
		post.repeat(call)
		m.check(t, map[string]int64{
			"lb.picks{muster.service=payments}":                         2,
			"lb.picks{error.type=breaker_open,muster.service=payments}": 1,
			"breaker.rejected{muster.service=payments}":                 1,
		})
	})
}

func TestCallMetrics(t *testing.T) {
	s := newTestService(t)
	s.serve(new(counter).respond(503))
	s.serve(new(counter).respond(503))
	m := newMeter()
	c := s.client(WithMeterProvider(m), WithRetries(1), WithBudget(Budget{Share: -1, Floor: 0.1}), sensitiveBreaker)
	get(t, c, 503, "503 ")
	if r, err := c.Get("http://unknown/"); err == nil {
		r.Body.Close()
		t.Error("a call to an unknown service succeeded")
	}
	eventually(t, "the open breakers are counted", func() bool {
		return m.read(t)["breaker.transitions{muster.service=payments,state=open}"] == 2
	})
	m.check(t, map[string]int64{
		"http.client.request.duration{error.type=503,http.request.method=GET,http.response.status_code=503," +
			"network.protocol.version=1.1,server.address=payments,server.port=80}": 2,
		"lb.picks{muster.service=payments}":                             2,
		"lb.picks{error.type=service_not_found,muster.service=unknown}": 1,
		"lb.endpoints{muster.service=payments,state=open}":              2,
		"retry.budget.exhausted{muster.service=payments}":               0,
	})
	for name := range m.read(t) {
		if strings.Contains(name, "127.0.0.1") || strings.Contains(name, "p1") {
			t.Errorf("%s contains an instance", name)
		}
	}
}

func TestRejectionMetrics(t *testing.T) {
	s := newTestService(t)
	s.serve(new(counter).respond(503, "Retry-After", "1"))
	m := newMeter()
	tr := s.transport(WithMeterProvider(m), WithBudget(Budget{Share: -1, Floor: -1}))
	for range 50 {
		if r, err := (&http.Client{Transport: tr}).Get("http://payments/"); err == nil {
			r.Body.Close()
		}
	}
	got := m.read(t)
	if got["retry.budget.exhausted{muster.service=payments}"] == 0 {
		t.Errorf("got %v, want counts for the budget", got)
	}
	for _, e := range []lb.Event{
		{Kind: lb.EventEjected, Service: "payments", Reason: "consecutive failures"},
		{Kind: lb.EventReturned, Service: "payments"},
	} {
		tr.telemetry.BalancerChanged(e)
	}
	m.check(t, map[string]int64{
		"lb.ejections{muster.service=payments,reason=consecutive failures}": 1,
	})
}

func TestClosedTransportIsCollected(t *testing.T) {
	s, m := newTestService(t), newMeter()
	s.serve(new(counter).respond(200))
	tr := NewTransport(lb.Local(s.registry), WithMeterProvider(m))
	get(t, &http.Client{Transport: tr}, 200, "200 ")
	m.check(t, map[string]int64{"lb.endpoints{muster.service=payments,state=ready}": 1})
	p := weak.Make(tr)
	_ = tr.Close()
	eventually(t, "the transport is collected", func() bool { runtime.GC(); return p.Value() == nil })
	m.check(t, map[string]int64{"lb.endpoints{muster.service=payments,state=ready}": 0})
	runtime.KeepAlive(m)
}

func TestEachTryHasASpan(t *testing.T) {
	s := newTestService(t)
	parents := make(chan string, 10)
	for range 2 {
		s.serve(func(w http.ResponseWriter, r *http.Request) {
			parents <- r.Header.Get("traceparent")
			w.WriteHeader(503)
		})
	}
	provider, spans := newTracer(t)
	ctx, outer := provider.Tracer("test").Start(t.Context(), "outer")
	req := newRequest(t, "GET", "http://user:secret@payments/charge?of=1", nil).WithContext(ctx)
	r, err := s.client(WithTracerProvider(provider), WithRetries(1)).Do(req)
	checkResponse(t, r, err, 503, "")
	outer.End()
	if len(req.Header["Traceparent"]) > 0 {
		t.Error("the headers of the caller were changed")
	}
	got := spans.GetSpans()
	if len(got) != 3 {
		t.Fatalf("%d spans, want 3", len(got))
	}
	for n, span := range got[:2] {
		if span.SpanKind != trace.SpanKindClient || span.Name != "GET" || span.Status.Code != codes.Error ||
			span.Parent.SpanID() != outer.SpanContext().SpanID() {
			t.Errorf("got %+v, want a failed client span GET below the outer span", span)
		}
		checkAttributes(t, &span, map[attribute.Key]string{
			"http.request.method": "GET", "server.address": "payments", "server.port": "80",
			"url.full":             "http://REDACTED:REDACTED@payments/charge?of=REDACTED",
			"network.peer.address": "127.0.0.1", "http.response.status_code": "503", "error.type": "503",
			"network.protocol.version": "1.1", "http.request.resend_count": []string{"", "1"}[n],
		})
		want := fmt.Sprintf("00-%s-%s-01", span.SpanContext.TraceID(), span.SpanContext.SpanID())
		if parent := <-parents; parent != want {
			t.Errorf("try %d has the header %q, want %q", n, parent, want)
		}
	}
	if attributeOf(&got[0], "network.peer.port") == attributeOf(&got[1], "network.peer.port") {
		t.Error("both tries have the same port")
	}
}

func TestSpanEndsWithBody(t *testing.T) {
	s := newTestService(t)
	s.serve(new(counter).respond(200))
	provider, spans := newTracer(t)
	r, err := s.client(WithTracerProvider(provider)).Get("http://payments/")
	if err != nil {
		t.Fatal(err)
	}
	if n := len(spans.GetSpans()); n != 0 {
		t.Errorf("%d spans have ended before the body", n)
	}
	_, _ = io.Copy(io.Discard, r.Body)
	r.Body.Close()
	if got := spans.GetSpans(); len(got) != 1 || got[0].Status.Code != codes.Unset {
		t.Errorf("got %+v, want one span without an error", got)
	}
}

func TestErrorType(t *testing.T) {
	s := newTestService(t)
	s.refuse()
	provider, spans := newTracer(t)
	if _, err := s.client(WithTracerProvider(provider), WithRetries(0)).Get("http://payments/"); err == nil {
		t.Fatal("the call succeeded")
	}
	checkAttributes(t, &spans.GetSpans()[0], map[attribute.Key]string{"error.type": "connection_refused"})
	for want, err := range map[string]error{
		"canceled": &url.Error{Err: fmt.Errorf("%w", context.Canceled)}, "timeout": retry.ErrTryTimeout,
		"*errors.errorString": errors.New("anything"),
	} {
		if got := errorType(0, err); got != want {
			t.Errorf("%v has the type %q, want %q", err, got, want)
		}
	}
}

func TestUnknownMethod(t *testing.T) {
	s := newTestService(t)
	s.serve(new(counter).respond(200))
	provider, spans := newTracer(t)
	r, err := s.client(WithTracerProvider(provider)).
		Do(newRequest(t, "CHARGE", "http://payments/", strings.NewReader("")))
	checkResponse(t, r, err, 200, "200 ")
	span := spans.GetSpans()[0]
	checkAttributes(t, &span, map[attribute.Key]string{
		"http.request.method": "_OTHER", "http.request.method_original": "CHARGE",
	})
	if span.Name != "HTTP" {
		t.Errorf("the span is named %s, want %q", span.Name, "HTTP")
	}
}

func TestRedactURL(t *testing.T) {
	for given, want := range map[string]string{
		"http://payments":                       "http://payments",
		"http://ann@payments/a#token":           "http://REDACTED:REDACTED@payments/a",
		"http://ann:pw@payments/a?key=s&of=%20": "http://REDACTED:REDACTED@payments/a?key=REDACTED&of=REDACTED",
		"http://payments/?a&key=&&key=t=u&%zz=": "http://payments/?a&key=REDACTED&&key=REDACTED&%zz=REDACTED",
	} {
		u, err := url.Parse(given)
		if err != nil {
			t.Fatal(err)
		}
		if got := redactURL(u); got != want {
			t.Errorf("%s is redacted as %s, want %s", given, got, want)
		}
		if u.String() != given {
			t.Errorf("the URL of the caller has changed from %s to %s", given, u)
		}
	}
}

func TestSpansHaveNoSecrets(t *testing.T) {
	provider, spans := newTracer(t)
	s := newTestService(t)
	dropsQuery := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { r.URL.RawQuery = "" })
	server := serveHandler(t, dropsQuery, WithTracerProvider(provider))
	s.register(server.Listener.Addr().String())
	r, err := s.client(WithTracerProvider(provider)).Get("http://ann:pw@payments/charge?sig=secret&of=1")
	checkResponse(t, r, err, 200, "")
	server.Close() // This waits for the span of the server.
	for _, span := range spans.GetSpans() {
		want := map[attribute.Key]string{
			"url.full": "http://REDACTED:REDACTED@payments/charge?sig=REDACTED&of=REDACTED",
		}
		if span.SpanKind == trace.SpanKindServer {
			want = map[attribute.Key]string{"url.query": "sig=REDACTED&of=REDACTED"}
		}
		checkAttributes(t, &span, want)
	}
}

func TestCallWithoutATryHasASpan(t *testing.T) {
	host := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, r.Header.Get("traceparent"))
	}))
	defer host.Close()
	provider, spans := newTracer(t)
	c := newTestService(t).client(WithTracerProvider(provider))
	if _, err := c.Get("http://payments/"); err == nil {
		t.Fatal("a call to an unknown service succeeded")
	}
	r, err := c.Get(host.URL + "?key=secret")
	got := spans.GetSpans()
	if len(got) != 2 || got[0].Status.Code != codes.Error || got[1].Status.Code != codes.Unset {
		t.Fatalf("got %+v, want a span with an error and one without", got)
	}
	checkResponse(t, r, err, 200, fmt.Sprintf("00-%s-%s-01", got[1].SpanContext.TraceID(), got[1].SpanContext.SpanID()))
	checkAttributes(t, &got[1],
		map[attribute.Key]string{"url.full": host.URL + "?key=REDACTED", "server.address": "127.0.0.1"})
}

// TestGlobalPropagatorIsUsed sets it after the transport was created.
func TestGlobalPropagatorIsUsed(t *testing.T) {
	s := newTestService(t)
	s.serve(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.Header.Get("traceparent"), r.Header.Get("baggage"))
	})
	provider, _ := newTracer(t)
	c := s.client(WithTracerProvider(provider))
	otel.SetTextMapPropagator(propagation.Baggage{})
	defer otel.SetTextMapPropagator(propagation.NewCompositeTextMapPropagator())
	bag, _ := baggage.Parse("user=ann")
	r, err := c.Do(newRequest(t, "GET", "http://payments/", nil).
		WithContext(baggage.ContextWithBaggage(t.Context(), bag)))
	checkResponse(t, r, err, 200, "user=ann")
}

func serveHandler(t *testing.T, h http.Handler, opts ...Option) *httptest.Server {
	s := httptest.NewUnstartedServer(Handler(h, opts...))
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.Start()
	t.Cleanup(s.Close)
	return s
}

func TestServerSpanContinuesTrace(t *testing.T) {
	s := newTestService(t)
	provider, spans := newTracer(t)
	m := newMeter()
	mux := http.NewServeMux()
	mux.HandleFunc("GET /charge/{id}", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(500) })
	server := serveHandler(t, mux, WithTracerProvider(provider), WithMeterProvider(m))
	s.register(server.Listener.Addr().String())
	r, err := s.client(WithTracerProvider(provider)).Get("http://payments/charge/7?of=1")
	checkResponse(t, r, err, 500, "")
	got := spans.GetSpans()
	if len(got) != 2 {
		t.Fatalf("%d spans, want 2", len(got))
	}
	serverSpan, clientSpan := got[0], got[1]
	if serverSpan.SpanKind != trace.SpanKindServer {
		serverSpan, clientSpan = clientSpan, serverSpan
	}
	if serverSpan.Parent.SpanID() != clientSpan.SpanContext.SpanID() || serverSpan.Name != "GET /charge/{id}" ||
		serverSpan.Status.Code != codes.Error {
		t.Errorf("got %+v, want a failed child of the client's span, named after the route", serverSpan)
	}
	checkAttributes(t, &serverSpan, map[attribute.Key]string{
		"http.request.method": "GET", "url.path": "/charge/7", "url.query": "of=REDACTED", "url.scheme": "http",
		"http.route": "/charge/{id}", "server.address": "payments", "client.address": "127.0.0.1",
		"network.peer.address": "127.0.0.1", "network.protocol.version": "1.1",
		"user_agent.original":       "Go-http-client/1.1",
		"http.response.status_code": "500",
	})
	m.check(t, map[string]int64{
		"http.server.request.duration{http.request.method=GET,http.response.status_code=500,http.route=/charge/{id}," +
			"network.protocol.name=http,network.protocol.version=1.1,url.scheme=http}": 1,
	})
}

func TestPanicIsRecordedAndContinues(t *testing.T) {
	provider, spans := newTracer(t)
	h := Handler(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic("oh") }),
		WithTracerProvider(provider))
	func() {
		defer func() {
			if r := recover(); r != "oh" {
				t.Errorf("recovered %v, want %q", r, "oh")
			}
		}()
		h.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("GET", "/", nil))
	}()
	if events := spans.GetSpans()[0].Events; len(events) != 1 || events[0].Name != "exception" {
		t.Errorf("got the events %+v, want an exception", events)
	}
}

func TestUpgradedConnection(t *testing.T) {
	server := serveHandler(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		c, _, err := w.(http.Hijacker).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		defer c.Close()
		fmt.Fprint(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n")
		line, _ := bufio.NewReader(c).ReadString('\n')
		fmt.Fprint(c, line)
	}))
	s := newTestService(t)
	s.register(server.Listener.Addr().String())
	tr := s.transport(WithStrategy("least-connections"))
	r, err := tr.RoundTrip(newRequest(t, "GET", "http://payments/", nil, "Connection", "Upgrade", "Upgrade", "echo"))
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	fmt.Fprint(r.Body.(io.Writer), "hello\n")
	if line, err := bufio.NewReader(r.Body).ReadString('\n'); line != "hello\n" {
		t.Errorf("got %q, %v, want %q", line, err, "hello\n")
	}
	if _, err := r.Body.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("after the last line: %v, want %v", err, io.EOF)
	}
	if n := inFlight(tr); n != 1 {
		t.Errorf("%d calls in flight while the connection can be written", n)
	}
	r.Body.Close()
	checkNothingInFlight(t, tr)
}

func TestHandlerKeepsOptionalMethods(t *testing.T) {
	s := newTestService(t)
	notified := make(chan struct{})
	s.serve(Handler(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		closed := w.(interface{ CloseNotify() <-chan bool }).CloseNotify()
		_, _ = w.(io.StringWriter).WriteString("event")
		w.(http.Flusher).Flush()
		<-closed
		close(notified)
	})).ServeHTTP)
	r, err := s.client().Get("http://payments/")
	if err != nil {
		t.Fatal(err)
	}
	r.Body.Close()
	<-notified
}

// TestServerSeesMultipartForm: net/http removes the temporary files of the form that it finds in its own request.
func TestServerSeesMultipartForm(t *testing.T) {
	r := httptest.NewRequest("POST", "/",
		strings.NewReader("--x\r\nContent-Disposition: form-data; name=a\r\n\r\n1\r\n--x--\r\n"))
	r.Header.Set("Content-Type", "multipart/form-data; boundary=x")
	Handler(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { r.FormValue("a") })).
		ServeHTTP(httptest.NewRecorder(), r)
	if r.MultipartForm == nil {
		t.Error("the request of the server has no form")
	}
}

// TestRejectionBeforeContinue: the server must not wait for the body, which the client sends only after 100 Continue.
func TestRejectionBeforeContinue(t *testing.T) {
	server := serveHandler(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusUnauthorized)
		w.(http.Flusher).Flush()
	}))
	c := &http.Client{Transport: &http.Transport{ExpectContinueTimeout: time.Hour}, Timeout: 30 * time.Second}
	r, err := c.Do(newRequest(t, "PUT", server.URL, strings.NewReader("ten"), "Expect", "100-continue"))
	checkResponse(t, r, err, 401, "")
}
