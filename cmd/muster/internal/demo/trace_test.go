package demo

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/internal/tracing"
)

func TestWaterfallPrefersARecentRetry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRecorder()
		start := func(ctx context.Context, instance, name string, kind trace.SpanKind) (context.Context, trace.Span) {
			service, _, _ := strings.Cut(instance, "-")
			return (*tracing.Exporter)(nil).Provider(service, instance, r).Tracer("test").
				Start(ctx, name, trace.WithSpanKind(kind))
		}
		// The span of the server never ends, as that of a paused instance may not.
		call := func(ctx context.Context, from, to string, earlier int) (context.Context, trace.Span) {
			ctx, try := start(ctx, from, "POST", trace.SpanKindClient)
			try.SetAttributes(semconv.HTTPRequestResendCount(earlier))
			ctx, _ = start(ctx, to, "POST", trace.SpanKindServer)
			return ctx, try
		}
		if _, ok := r.choose(time.Minute); ok {
			t.Error("got a trace before the first call")
		}
		ctx, root := start(t.Context(), "storefront-1", rootSpan, trace.SpanKindInternal)
		ctx, order := call(ctx, "storefront-1", "orders-2", 0)
		_, lost := call(ctx, "orders-2", "payments-1", 0)
		time.Sleep(100 * time.Millisecond)
		_, won := call(ctx, "orders-2", "payments-4", 1)
		time.Sleep(20 * time.Millisecond)
		won.SetAttributes(semconv.HTTPResponseStatusCode(200))
		order.SetAttributes(semconv.HTTPResponseStatusCode(200))
		for _, s := range []trace.Span{won, lost, order, root} {
			s.End()
		}
		for _, name := range []string{rootSpan, "muster.Register"} {
			_, later := start(t.Context(), "storefront-2", name, trace.SpanKindInternal)
			later.End()
		}

		chosen, _ := r.choose(time.Minute)
		_, got, _ := strings.Cut(chosen.Waterfall(), "\n")
		const want = `SERVICE        INSTANCE      DURATION
storefront     storefront-1  120.0 ms ████████████████████████
└ orders       orders-2      120.0 ms ████████████████████████
  ├ payments   payments-1    120.0 ms ░░░░░░░░░░░░░░░░░░░░░░░░ no response
  └ payments   payments-4     20.0 ms                     ████ try 2
`
		if got != want {
			t.Errorf("got\n%swant\n%s", got, want)
		}
		time.Sleep(time.Minute)
		if chosen, _ := r.choose(time.Minute); chosen.HasRetry() || chosen.Calls[0].Instance != "storefront-2" ||
			len(r.running) > 0 {
			t.Errorf("got %+v, and %d traces are kept as running; want the last call, and none", chosen, len(r.running))
		}
	})
}
