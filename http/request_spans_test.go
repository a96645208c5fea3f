package http

import (
	"bytes"
	"cmp"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/musterhq/muster/internal/tracing"
	"github.com/musterhq/muster/node"
)

const (
	traceID   = "4bf92f3577b34da6a3ce929d0e0e4736"
	sampled   = "Traceparent: 00-" + traceID + "-00f067aa0ba902b7-01"
	unsampled = "Traceparent: 00-" + traceID + "-00f067aa0ba902b7-00"
)

func recordSpans(r *tracetest.SpanRecorder) func(*node.Config) {
	return func(c *node.Config) {
		c.Tracer = sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(r)).Tracer("test")
	}
}

func TestWhichRequestsAreTraced(t *testing.T) {
	const registration = "PUT /v1/services/{service}/instances/{id}, write"
	recorder := tracetest.NewSpanRecorder()
	f := newFixture(t, recordSpans(recorder))
	for _, test := range []struct{ method, path, body, header, want string }{
		{"PUT", instance1, minimalInstance, sampled, registration},
		{"PUT", instance1, minimalInstance, "", registration},
		{"PUT", instance1, minimalInstance, "Traceparent: nonsense", registration},
		{"PUT", instance1, minimalInstance, unsampled, ""},
		{"GET", "/v1/health/service/payments?stale", "", sampled, "GET /v1/health/service/"},
		{"GET", "/v1/services/payments", "", sampled, "GET /v1/services/{service}"},
		{
			"GET", "/v1/services/payments?consistency=linearizable", "", sampled,
			"GET /v1/services/{service}, read index",
		},
		{"GET", "/v1/services/payments", "", "", ""},
		{"PUT", instance1 + "/health", `{"status": "healthy"}`, "", ""},
		{"POST", instance1 + "/heartbeat", "", sampled, ""},
		{"PUT", "/v1/agent/check/pass/a", "", sampled, ""},
		{"GET", "/v1/watch?unknown=1", "", sampled, ""},
		{"GET", "/healthz", "", sampled, ""},
		{"GET", "/metrics", "", sampled, ""},
		{"GET", "/metrics/services", "", sampled, ""},
		{"GET", "/ui/", "", sampled, ""},
		{"POST", "/v1/unknown", "", sampled, ""},
		{"UNKNOWN", "/v1/agent/self", "", sampled, ""},
	} {
		recorder.Reset()
		f.call(test.method, test.path, test.body, cmp.Or(test.header, "Accept: */*"))
		var names []string
		for _, s := range recorder.Started() {
			names = append(names, s.Name())
			if continues := s.SpanContext().TraceID().String() == traceID; continues != (test.header == sampled) ||
				s.EndTime().IsZero() {
				t.Errorf("%v: the span %s has the trace %s and the end %s", test, s.Name(), s.SpanContext().TraceID(),
					s.EndTime())
			}
		}
		if got := strings.Join(names, ", "); got != test.want {
			t.Errorf("%s %s with %q has the spans %q, want %q", test.method, test.path, test.header, got, test.want)
		}
	}
}

func TestSpansHaveNoSecretsAndNoAnonymousCallers(t *testing.T) {
	recorder := tracetest.NewSpanRecorder()
	f := newFixture(t, secure("payments"), recordSpans(recorder))
	f.get("/v1/services/payments", sampled)
	f.call("PUT", instance1, minimalInstance, sampled)
	if spans := recorder.Started(); len(spans) > 0 {
		t.Errorf("an anonymous caller has caused the span %s, want none", spans[0].Name())
	}
	token := f.token("admin", operator)
	secret := strings.TrimPrefix(token.header, "Authorization: Bearer ")
	f.call("DELETE", "/v1/tokens/"+secret, "", token.header, sampled)
	f.get("/v1/catalog/services?token="+secret, sampled)
	f.get("/v1/acl/token/"+secret, token.header, sampled)
	if got := len(recorder.Ended()); got < 2 {
		t.Errorf("got %d spans, want those of two requests", got)
	}
	for _, s := range recorder.Ended() {
		var text strings.Builder
		text.WriteString(fmt.Sprint(s.Name(), s.Status(), s.Events()))
		for _, a := range s.Attributes() {
			text.WriteString(" " + a.Value.String())
		}
		if strings.Contains(text.String(), secret) {
			t.Errorf("a span has the secret: %s", text.String())
		}
	}
}

func TestLogLinesOfATracedRequestHaveItsID(t *testing.T) {
	for _, traces := range []bool{true, false} {
		var out bytes.Buffer
		log := tracing.WithTraceID(slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelDebug})))
		f := newFixtureWith(t, Config{Logger: log}, secure(), func(c *node.Config) {
			if c.Logger = log; traces {
				recordSpans(tracetest.NewSpanRecorder())(c)
			}
		})
		f.call("PUT", instance1, minimalInstance, f.token("reader", reads("*")).header, sampled).wantStatus(403)
		want := map[bool]int{true: 2, false: 0}[traces] // the refusal and the request
		if got := strings.Count(out.String(), "trace_id="+traceID); got != want {
			t.Errorf("with traces = %v, %d lines have the trace ID, want %d:\n%s", traces, got, want, &out)
		}
	}
}
