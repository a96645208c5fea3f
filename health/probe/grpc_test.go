package probe_test

import (
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
)

func startGRPC(t *testing.T, register func(*grpc.Server), options ...grpc.ServerOption) (address string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer(options...)
	register(server)
	go func() { _ = server.Serve(l) }()
	t.Cleanup(server.Stop)
	return l.Addr().String()
}

func TestGRPC(t *testing.T) {
	status := health.NewServer()
	status.SetServingStatus("up", healthpb.HealthCheckResponse_SERVING)
	status.SetServingStatus("down", healthpb.HealthCheckResponse_NOT_SERVING)
	status.SetServingStatus("odd", healthpb.HealthCheckResponse_UNKNOWN)
	address := startGRPC(t, func(s *grpc.Server) { healthpb.RegisterHealthServer(s, status) })
	p := newProber(t, probe.Config{})
	for service, want := range map[string]probe.Result{
		"":     {Outcome: probe.Passed, Output: "SERVING"},
		"up":   {Outcome: probe.Passed, Output: "SERVING"},
		"down": {Outcome: probe.Failed, Output: "NOT_SERVING"},
		"odd":  {Outcome: probe.Failed, Output: "UNKNOWN"},
		"none": {Outcome: probe.Failed, Output: `unknown service "none"`},
	} {
		for _, last := range []bool{false, true, false} {
			to := target(t, address, registry.Check{Type: registry.CheckGRPC, GRPCService: service})
			to.Close = last
			expect(t, p, to, want.Outcome, want.Output)
		}
	}
}

func TestGRPCServerWithoutHealthServiceFails(t *testing.T) {
	p := newProber(t, probe.Config{})
	c := registry.Check{Type: registry.CheckGRPC}
	noService := startGRPC(t, func(*grpc.Server) {})
	expect(t, p, target(t, noService, c), probe.Failed, "the server does not implement grpc.health.v1.Health")
	expect(t, p, target(t, testutil.FreeAddress(t), c), probe.Refused, "connection refused")
	for name, address := range map[string]string{
		"closes connections": startTCP(t, func(conn net.Conn) { _ = conn.Close() }),
		"HTTP/1.1 only":      startHTTP(t, func(http.ResponseWriter, *http.Request) {}),
	} {
		if got := p.Probe(t.Context(), target(t, address, c)); got.Outcome != probe.Failed {
			t.Errorf("%s: %+v; want a failure", name, got)
		}
	}
}

func TestGRPCOverTLS(t *testing.T) {
	server := httptest.NewTLSServer(nil) // for its certificate
	defer server.Close()
	creds := credentials.NewTLS(&tls.Config{Certificates: server.TLS.Certificates})
	address := startGRPC(t, func(s *grpc.Server) {
		healthpb.RegisterHealthServer(s, health.NewServer())
	}, grpc.Creds(creds))
	p := newProber(t, probe.Config{})
	c := registry.Check{Type: registry.CheckGRPC, TLS: true, Timeout: registry.Duration(10 * time.Second)}
	expect(t, p, target(t, address, c), probe.Failed, "TLS: the certificate is signed by an unknown CA")
	c.TLSSkipVerify = true
	expect(t, p, target(t, address, c), probe.Passed, "SERVING")
}
