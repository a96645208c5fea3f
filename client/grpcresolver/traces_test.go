package grpcresolver_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/propagation"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/stats"

	"github.com/musterhq/muster/client/grpcresolver"
	"github.com/musterhq/muster/client/mesh"
	"github.com/musterhq/muster/internal/testutil/sourcetest"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

const traceparent = "00-0102030405060708090a0b0c0d0e0f10-0102030405060708-01"

// installTracer sets the global tracer provider until the test ends.
func installTracer(t testing.TB, opts ...sdktrace.TracerProviderOption) {
	previous := otel.GetTracerProvider()
	otel.SetTracerProvider(sdktrace.NewTracerProvider(opts...))
	t.Cleanup(func() { otel.SetTracerProvider(previous) })
}

func recordSpans(t *testing.T) *tracetest.SpanRecorder {
	recorder := tracetest.NewSpanRecorder()
	installTracer(t, sdktrace.WithSpanProcessor(recorder))
	return recorder
}

func attributeOf(span sdktrace.ReadOnlySpan, key attribute.Key) string {
	set := attribute.NewSet(span.Attributes()...)
	value, _ := set.Value(key)
	return value.String()
}

// wantChain checks that the ended spans have the given kinds, and that each is the parent of the next.
func wantChain(t *testing.T, recorder *tracetest.SpanRecorder, want string) {
	t.Helper()
	synctest.Wait()
	spans := recorder.Ended()
	var kinds []trace.SpanKind
	for parent := (trace.SpanID{}); ; {
		n := slices.IndexFunc(spans, func(s sdktrace.ReadOnlySpan) bool { return s.Parent().SpanID() == parent })
		if n < 0 {
			break
		}
		kinds = append(kinds, spans[n].SpanKind())
		parent = spans[n].SpanContext().SpanID()
	}
	if got := fmt.Sprint(kinds); got != want || len(kinds) != len(spans) {
		t.Errorf("of %d spans, %s form a chain, want %s and no others", len(spans), got, want)
	}
}

// place adds an application's own option before or after the others, or nowhere.
func place[T any](where string, own T, others ...T) []T {
	switch where {
	case "before":
		return append([]T{own}, others...)
	case "after":
		return append(others, own)
	default:
		return others
	}
}

// startTraced starts a server and its client. Both have their own otelgrpc handler at the given places.
func startTraced(t *testing.T, onClient, onServer string, opts ...otelgrpc.Option) (*server, healthpb.HealthClient) {
	ownOfServer := grpc.StatsHandler(otelgrpc.NewServerHandler(opts...))
	s := startServer(t, "a", place(onServer, ownOfServer, grpcresolver.ServerOption())...)
	dialing, err := grpcresolver.DialOptions(withPolicy(t, registry.Policy{}, s))
	if err != nil {
		t.Fatal(err)
	}
	dialing = place(onClient, grpc.WithStatsHandler(otelgrpc.NewClientHandler(opts...)), dialing...)
	dialing = append(dialing, inMemory, grpc.WithTransportCredentials(insecure.NewCredentials()))
	conn, err := grpc.NewClient("muster:///payments", dialing...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return s, healthpb.NewHealthClient(conn)
}

func TestEachHopHasOneSpanAndOneDuration(t *testing.T) {
	places := []string{"nowhere", "before", "after"}
	for _, propagator := range [][]propagation.TextMapPropagator{nil, {propagation.TraceContext{}}} {
		for _, onClient := range places {
			for _, onServer := range places {
				if onServer == "before" && propagator == nil {
					continue // That handler starts a new trace, as it does without ServerOption.
				}
				name := fmt.Sprintf("%d propagators, client %s, server %s", len(propagator), onClient, onServer)
				t.Run(name, func(t *testing.T) {
					otel.SetTextMapPropagator(propagation.NewCompositeTextMapPropagator(propagator...))
					defer otel.SetTextMapPropagator(propagation.NewCompositeTextMapPropagator())
					testTwoHops(t, onClient, onServer)
				})
			}
		}
	}
}

// testTwoHops makes a unary call, whose server opens a stream and forwards its metadata.
func testTwoHops(t *testing.T, onClient, onServer string) {
	recorder, metrics := recordSpans(t), installMeter(t)
	synctest.Test(t, func(t *testing.T) {
		front, frontClient := startTraced(t, onClient, onServer)
		back, backClient := startTraced(t, onClient, onServer)
		front.handle(func(ctx context.Context) error {
			md, _ := metadata.FromIncomingContext(ctx)
			stream, err := backClient.Watch(metadata.NewOutgoingContext(ctx, md), &healthpb.HealthCheckRequest{})
			if err == nil {
				_, err = stream.Recv()
			}
			return err
		})
		back.handle(func(ctx context.Context) error {
			if got := metadata.ValueFromIncomingContext(ctx, "traceparent"); len(got) != 1 {
				t.Errorf("traceparent is %q, want one value", got)
			}
			return fail(codes.NotFound)(ctx)
		})
		_, _ = call(t.Context(), frontClient)
		wantChain(t, recorder, "[client server client server]")
		metrics.want(t, "rpc.client.call.duration", 2)
		metrics.want(t, "rpc.server.call.duration", 2)
		for _, span := range recorder.Ended() {
			if got := attributeOf(span, "rpc.method"); got != span.Name() {
				t.Errorf("the span %s has the method %q", span.Name(), got)
			}
		}
	})
}

func TestTraceCrossesHTTPAndGRPC(t *testing.T) {
	recorder := recordSpans(t)
	synctest.Test(t, func(t *testing.T) {
		s, client := startTraced(t, "nowhere", "nowhere")
		web := httptest.NewTestServer(t, mesh.Handler(http.NotFoundHandler()))
		transport := mesh.NewTransport(sourcetest.Empty(), mesh.WithBase(web.Client().Transport.(*http.Transport)))
		defer transport.Close()
		s.handle(func(ctx context.Context) error {
			request, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://example.com/", nil)
			response, err := transport.RoundTrip(request)
			if err != nil {
				return err
			}
			return response.Body.Close()
		})
		mesh.Handler(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			if _, err := call(r.Context(), client); err != nil {
				t.Error(err)
			}
		})).ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil))
		wantChain(t, recorder, "[server client server client server]")
	})
}

func TestOptionsOfTheOwnHandlerAreRespected(t *testing.T) {
	for _, where := range []string{"before", "after"} {
		recorder := recordSpans(t)
		synctest.Test(t, func(t *testing.T) {
			never := func(*stats.RPCTagInfo) bool { return false }
			_, client := startTraced(t, where, where, otelgrpc.WithFilter(never))
			_, _ = call(t.Context(), client)
			wantChain(t, recorder, "[]")

			_, client = startTraced(t, where, where,
				otelgrpc.WithPublicEndpoint(), otelgrpc.WithPropagators(propagation.TraceContext{}))
			_, _ = call(t.Context(), client)
			synctest.Wait()
			spans := recorder.Ended()
			if len(spans) != 2 || spans[0].SpanContext().TraceID() == spans[1].SpanContext().TraceID() {
				t.Errorf("%s: a public endpoint has continued the trace, or there are %d spans", where, len(spans))
			}
		})
	}
}

func TestTraceIsPassedOnWithoutAProvider(t *testing.T) {
	s, client := startTraced(t, "nowhere", "nowhere")
	got := make(chan string, 1)
	s.handle(func(ctx context.Context) error {
		got <- trace.SpanContextFromContext(ctx).SpanID().String() + " " + baggage.FromContext(ctx).String()
		return nil
	})
	headers := propagation.MapCarrier{"traceparent": traceparent, "baggage": "user=ana"}
	ctx := propagation.Baggage{}.Extract(propagation.TraceContext{}.Extract(t.Context(), headers), headers)
	if _, err := call(ctx, client); err != nil {
		t.Fatal(err)
	}
	if got, want := <-got, "0102030405060708 user=ana"; got != want {
		t.Errorf("the server has the span and the baggage %q, want %q", got, want)
	}
}

func TestEachTryHasASpanThatNamesItsInstance(t *testing.T) {
	recorder := recordSpans(t)
	synctest.Test(t, func(t *testing.T) {
		policy := registry.Policy{Routes: idempotent, TryTimeout: second}
		s := newScriptedService(t, policy, script{sleep(time.Hour), succeed}, "a", "b")
		_, _ = call(t.Context(), s.dial(nil))
		var got, want []string
		for _, span := range recorder.Ended() {
			got = append(got, fmt.Sprintf("%s at %s:%s: %s", attributeOf(span, "server.address"),
				attributeOf(span, "network.peer.address"), attributeOf(span, "network.peer.port"), span.Status().Code))
		}
		for n, code := range []string{"Error", "Unset"} {
			want = append(want, "payments at "+s.tried[n].address+": "+code)
		}
		if !slices.Equal(got, want) {
			t.Errorf("the spans are %q, want %q", got, want)
		}
	})
}

func TestCallWithoutAnInstanceHasASpan(t *testing.T) {
	recorder := recordSpans(t)
	synctest.Test(t, func(t *testing.T) {
		checkUnavailable(t, dialWithOptions(t, "muster:///payments", lb.Local(registry.New()), nil), "not found")
		wantChain(t, recorder, "[client]")
	})
}

func TestOtherTargetsAreNotTraced(t *testing.T) {
	recorder := recordSpans(t)
	synctest.Test(t, func(t *testing.T) {
		s := startServer(t, "a")
		s.handle(func(ctx context.Context) error {
			if got := metadata.ValueFromIncomingContext(ctx, "traceparent"); got != nil {
				t.Errorf("the server got the traceparent %q", got)
			}
			return nil
		})
		ctx, span := otel.Tracer("test").Start(t.Context(), "job")
		client := dialWithOptions(t, "passthrough:///"+s.address, sourcetest.Empty(), []grpc.DialOption{inMemory})
		if _, err := call(ctx, client); err != nil {
			t.Error(err)
		}
		span.End()
		wantChain(t, recorder, "[internal]")
	})
}
