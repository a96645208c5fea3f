package grpcresolver_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/internal/lb/traffic"
	"github.com/musterhq/muster/internal/testutil/sourcetest"
	"github.com/musterhq/muster/internal/testutil/traffictest"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// startRollout starts an instance for each ID, whose first letter is its version. The version b is the canary.
func startRollout(t *testing.T, ids ...string) ([]*server, lb.Source, healthpb.HealthClient) {
	reg := registry.New()
	var servers []*server
	for _, id := range ids {
		s := startServer(t, id)
		i := s.instance()
		i.Metadata = map[string]string{"version": id[:1]}
		if _, err := reg.Register(i); err != nil {
			t.Fatal(err)
		}
		servers = append(servers, s)
	}
	source := sourcetest.WithCanary(sourcetest.Counting(reg), "b")
	client := newClient(t, source)
	waitForServers(t, client, servers...)
	traffic.CounterOf(source).TakeReports("caller")
	return servers, source, client
}

func TestFailingCanaryKeepsItsFairShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		servers, _, client := startRollout(t, "a1", "a2", "a3", "b1")
		servers[3].handle(fail(codes.Internal))
		if failed := callMany(t, client, 1, 2000); failed < 400 || failed > 600 {
			t.Errorf("the canary got %d of 2000 calls, want a quarter", failed)
		}
	})
}

func TestStalledCallIsCountedOnceWhileItRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		servers, source, client := startRollout(t, "b1")
		servers[0].handle(sleep(time.Minute))
		go func() { _, _ = client.Check(t.Context(), &healthpb.HealthCheckRequest{}) }()
		if _, err := client.Watch(t.Context(), &healthpb.HealthCheckRequest{}); err != nil { // Streams never stall.
			t.Fatal(err)
		}
		time.Sleep(callreport.StallTime + time.Second)
		traffictest.WantForRollout(t, source, "b: 1 stalled")
		time.Sleep(time.Minute)
		traffictest.WantForRollout(t, source, "")

		servers[0].handle(succeed)
		_, _ = call(t.Context(), client)
		time.Sleep(time.Minute)
		traffictest.WantForRollout(t, source, "b: 1 success")
	})
}

func TestCanceledStreamIsSuccessOnlyAfterData(t *testing.T) {
	send := func(ctx context.Context) error { return grpc.SendHeader(ctx, nil) }
	for want, handler := range map[string]func(context.Context) error{"b: 1 success": send, "": succeed} {
		synctest.Test(t, func(t *testing.T) {
			servers, source, client := startRollout(t, "b1")
			servers[0].handle(handler)
			ctx, cancel := context.WithCancel(t.Context())
			if _, err := client.Watch(ctx, &healthpb.HealthCheckRequest{}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Minute)
			cancel()
			synctest.Wait()
			traffictest.WantForRollout(t, source, want)
		})
	}
}
