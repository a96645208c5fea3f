package process

import (
	"context"
	"testing"
	"time"

	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

func TestReadyMeansHealthy(t *testing.T) {
	f := newFixture(t)
	f.Instance.Checks = []registry.Check{{Name: "load", Type: registry.CheckTCP}}
	f.Instance.Metadata = map[string]string{"version": "2"}
	f.server.SetPolicy(registry.Policy{Service: "web", Split: registry.Split{"2": 0}})
	defer concurrent.Start(t.Context(), func(ctx context.Context) { KeepRegistered(ctx, f.Config) })()
	f.awaitInstances(1)
	maintenance := apiclient.SetMaintenance("web", "w1", registry.Maintenance{Enabled: true})
	_, err := apiclient.Do(t.Context(), f.API, maintenance)
	must(t, err)

	for _, next := range []registry.Status{registry.Unhealthy, registry.Healthy} {
		select {
		case <-f.ready:
			t.Fatalf("ready before the check is %s", next)
		case <-time.After(2 * readInterval):
		}
		f.server.ReportHealth("web", "w1", "load", next)
	}
	f.awaitReady()
}

func TestInstanceThatCallersSkipIsNotReady(t *testing.T) {
	f := newFixture(t)
	f.server.SetPolicy(registry.Policy{Service: "web", Access: &registry.Access{Enforce: true}})
	defer concurrent.Start(t.Context(), func(ctx context.Context) { KeepRegistered(ctx, f.Config) })()
	f.awaitInstances(1)
	select {
	case <-f.ready:
		t.Fatal("ready without mutual TLS, although the rules are enforced")
	case <-time.After(2 * readInterval):
	}
	f.server.SetPolicy(registry.Policy{Service: "web", Access: &registry.Access{}})
	f.awaitReady()
}
