package grpcresolver_test

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/musterhq/muster/client/grpcresolver"
	"github.com/musterhq/muster/client/mesh"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

type testMeter struct{ reader *metric.ManualReader }

// installMeter sets the global meter provider until the test ends.
func installMeter(t testing.TB) testMeter {
	previous, reader := otel.GetMeterProvider(), metric.NewManualReader()
	otel.SetMeterProvider(metric.NewMeterProvider(metric.WithReader(reader)))
	t.Cleanup(func() { otel.SetMeterProvider(previous) })
	return testMeter{reader}
}

// want checks the sum of the time series whose NAME{ATTRIBUTES} has a prefix. A histogram has its count.
func (m testMeter) want(t *testing.T, prefix string, want int64) {
	t.Helper()
	var collected metricdata.ResourceMetrics
	if err := m.reader.Collect(t.Context(), &collected); err != nil {
		t.Fatal(err)
	}
	var got int64
	for _, scope := range collected.ScopeMetrics {
		for _, m := range scope.Metrics {
			add := func(set attribute.Set, n int64) {
				if strings.HasPrefix(m.Name+"{"+set.Encoded(attribute.DefaultEncoder())+"}", prefix) {
					got += n
				}
			}
			var points []metricdata.DataPoint[int64]
			switch data := m.Data.(type) {
			case metricdata.Sum[int64]:
				points = data.DataPoints
			case metricdata.Gauge[int64]:
				points = data.DataPoints
			case metricdata.Histogram[float64]:
				for _, p := range data.DataPoints {
					add(p.Attributes, int64(p.Count))
				}
			}
			for _, p := range points {
				add(p.Attributes, p.Value)
			}
		}
	}
	if got != want {
		t.Errorf("%s is %d, want %d", prefix, got, want)
	}
}

func TestPicksAreCountedOnce(t *testing.T) {
	metrics := installMeter(t)
	synctest.Test(t, func(t *testing.T) {
		s := newZonedService(t)
		client := s.dial(grpcresolver.WithBalancer(lb.WithZone("b")))
		checkUnavailable(t, client, "not found")
		s.add("a", 0)
		s.add("b", 500*time.Millisecond) // The call picks many times while it waits.
		synctest.Wait()
		s.served(t.Context(), client)
		metrics.want(t, "lb.picks{error.type=service_not_found,muster.service=payments}", 1)
		metrics.want(t, "lb.picks{muster.service=payments}", 1)
		metrics.want(t, "lb.picks", 2)
	})
}

func TestEjectionsAreCounted(t *testing.T) {
	metrics := installMeter(t)
	synctest.Test(t, func(t *testing.T) {
		reg := registry.New()
		servers := startServers(t, reg, "a", "b", "c")
		client := newClient(t, lb.Local(reg), grpcresolver.WithStrategy("round-robin"))
		waitForServers(t, client, servers...)
		servers[0].handle(fail(codes.Internal))
		callMany(t, client, 1, 200)
		synctest.Wait()
		metrics.want(t, "lb.ejections{muster.service=payments,reason=", 1)
		metrics.want(t, "lb.endpoints{muster.service=payments,state=ejected}", 1)
	})
}

func TestEachInstanceIsCountedOnceInItsWorstState(t *testing.T) {
	metrics := installMeter(t)
	synctest.Test(t, func(t *testing.T) {
		reg := registry.New()
		servers := startServers(t, reg, "a", "b", "c")
		conns := []*grpc.ClientConn{connect(t, lb.Local(reg), nil), connect(t, lb.Local(reg), nil)}
		for _, conn := range conns {
			waitForServers(t, healthpb.NewHealthClient(conn), servers...)
		}
		transport := mesh.NewTransport(lb.Local(reg), mesh.WithBase(&http.Transport{DialContext: network.DialContext}))
		request, _ := http.NewRequestWithContext(mesh.NoRetry(t.Context()), http.MethodPost, "http://payments/", nil)
		if response, err := transport.RoundTrip(request); err == nil { // The instances do not speak HTTP/1.
			response.Body.Close()
		}
		metrics.want(t, "lb.endpoints", 3)

		servers[0].handle(fail(codes.Unavailable))
		for range 20 {
			_, _ = call(grpcresolver.WithFilter(t.Context(), `id == "a"`), healthpb.NewHealthClient(conns[0]))
		}
		synctest.Wait()
		metrics.want(t, "breaker.transitions{muster.service=payments,state=open}", 1)
		metrics.want(t, "lb.endpoints{muster.service=payments,state=open}", 1)
		metrics.want(t, "lb.endpoints{muster.service=payments,state=ready}", 2)

		_ = conns[0].Close()
		metrics.want(t, "lb.endpoints{muster.service=payments,state=ready}", 3)
		_ = conns[1].Close()
		_ = transport.Close()
		metrics.want(t, "lb.endpoints", 0)
	})
}
