package client

import (
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/musterhq/muster/registry"
)

func TestEachCallHasASpanWithItsTries(t *testing.T) {
	cluster := newCluster(t, "c1")
	refusing, working := startNode(t, cluster), startNode(t, cluster)
	refusing.intercept(refuse)
	recorder := tracetest.NewSpanRecorder()
	c := newClient(t, func(c *Config) {
		c.InOrder, c.TracerProvider = true, sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(recorder))
	}, refusing, working)
	r := mustRegister(t, c, payments("p1"))
	_ = r.Report(t.Context(), registry.Healthy, "")
	_, _ = c.DiscoverWith(t.Context(), "missing")
	_ = r.Drain(t.Context())
	_ = mustRegister(t, c, payments("p2")).Close(t.Context())

	var calls, firstTries []string
	first := recorder.Started()[0].SpanContext()
	for _, s := range recorder.Ended() {
		text := strings.TrimSpace(s.Name() + " " + s.Status().Description)
		if !s.Parent().IsValid() {
			calls = append(calls, text)
		} else if s.Parent().Equal(first) {
			firstTries = append(firstTries, text)
		}
	}
	want := []string{
		"muster.Register", "muster.Report", "muster.Discover service_not_found", "muster.Drain", "muster.Register",
		"muster.Deregister",
	}
	if !slices.Equal(calls, want) {
		t.Errorf("got the calls %q, want %q", calls, want)
	}
	if !slices.Contains(firstTries, "PUT no_leader") || !slices.Contains(firstTries, "PUT") {
		t.Errorf("the first call has the tries %q, want a failed and a successful one", firstTries)
	}
}

func TestNodeLearnsThatACallIsNotSampled(t *testing.T) {
	n := startNode(t, newCluster(t, "c1"))
	var got atomic.Value
	n.intercept(func(_ http.ResponseWriter, r *http.Request) bool {
		if r.Method == http.MethodPut {
			got.Store(r.Header.Get("Traceparent"))
		}
		return false
	})
	never := sdktrace.NewTracerProvider(sdktrace.WithSampler(sdktrace.NeverSample()))
	mustRegister(t, newClient(t, func(c *Config) { c.TracerProvider = never }, n), payments("p1"))
	if header := got.Load().(string); header == "" || strings.ContainsAny(header[len(header)-1:], "13") {
		t.Errorf("got the traceparent %q, want one without the flag sampled", header)
	}
	mustRegister(t, newClient(t, func(*Config) {}, n), payments("p2"))
	if header := got.Load(); header != "" {
		t.Errorf("got the traceparent %q from a client without traces, want none", header)
	}
}

func TestRegistrationInTheBackgroundHasASpan(t *testing.T) {
	recorder := tracetest.NewSpanRecorder()
	tracers := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(recorder))
	c := newClient(t, func(c *Config) { c.TracerProvider = tracers }, startNode(t, newCluster(t, "c1")))
	r, err := c.Register(t.Context(), payments("p1"), InBackground())
	if err != nil {
		t.Fatal(err)
	}
	for status := range r.Changes(t.Context()) {
		if status.State == Registered {
			break
		}
	}
	if spans := recorder.Started(); len(spans) != 2 || spans[0].Name() != "muster.Register" ||
		!spans[1].Parent().Equal(spans[0].SpanContext()) {
		t.Errorf("got %d spans, want muster.Register and its try", len(spans))
	}
}
