package proxy

import (
	"context"
	"net/http"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/registry"
)

func TestProxyFollowsThePolicy(t *testing.T) {
	f := newFixture(t)
	f.instance("hung", func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	f.registry.Register(registry.Instance{
		Service: "payments", Address: "127.0.0.1", Port: serve(t, respondWith("canary")),
		Metadata: map[string]string{"version": "2"},
	})
	short := registry.Duration(50 * time.Millisecond)
	f.registry.SetPolicy(registry.Policy{Service: "payments", Split: registry.Split{"2": 0}, PinHeader: "Pin",
		Routes: []registry.Route{
			{Prefix: "/call", Timeout: new(short)}, {Prefix: "/try", TryTimeout: short},
		}})
	f.get("http://payments/call").wantError(http.StatusGatewayTimeout, "http_response_timeout", "policy")
	f.get("http://payments/try").wantError(http.StatusGatewayTimeout, "http_response_timeout", "per-try")
	pinned := f.request(http.MethodGet, "http://payments/", nil)
	pinned.Header.Set("Pin", "2")
	f.do(pinned).want("canary")
}

func TestPolicyTimeoutIsADeadlineOfGRPC(t *testing.T) {
	f := newFixture(t)
	f.grpcInstance("p1",
		grpc.UnaryInterceptor(
			func(ctx context.Context, _ any, _ *grpc.UnaryServerInfo, _ grpc.UnaryHandler) (any, error) {
				<-ctx.Done()
				return nil, ctx.Err()
			}))
	f.registry.SetPolicy(registry.Policy{Service: "payments", Timeout: registry.Duration(50 * time.Millisecond)})
	ctx, c := f.grpcClient("payments")
	if _, err := c.Check(ctx, &healthpb.HealthCheckRequest{}); status.Code(err) != codes.DeadlineExceeded ||
		ctx.Err() != nil {
		t.Errorf("got %v, want DeadlineExceeded from the proxy", err)
	}
}
