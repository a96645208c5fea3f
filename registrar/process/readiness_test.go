package process

import (
	"context"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/client/held"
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
		case <-time.After(2 * takeoverInterval):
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
	case <-time.After(2 * takeoverInterval):
	}
	f.server.SetPolicy(registry.Policy{Service: "web", Access: &registry.Access{}})
	f.awaitReady()
}

func TestOutageAfterAnAddressChangeDoesNotEndAHold(t *testing.T) {
	if testing.Short() {
		t.Skip("an outage takes 5 s")
	}
	t.Parallel()
	f := newFixture(t)
	f.OnError = func(err error) { t.Log(err) }
	f.server.Register(registry.Instance{Service: "web", ID: "old", Address: "127.0.0.1", Port: 2})
	f.server.SetPolicy(registry.Policy{Service: "web", AutoRollout: new(registry.Duration(time.Hour))})
	f.Instance.Metadata = map[string]string{"version": "2"}

	isHeld := make(chan struct{}, 1)
	f.Readiness.Log = func(string) { concurrent.Notify(isHeld) }
	f.WatchAddress = func(ctx context.Context, _ string) (string, error) {
		concurrent.Receive(ctx, isHeld)
		return "127.0.0.2", ctx.Err()
	}
	isDown := make(chan struct{})
	f.CheckForwarder = func(_ context.Context, i *registry.Instance) error {
		if i.Address == "127.0.0.2" {
			f.server.Stop()
			close(isDown)
		}
		return nil
	}
	defer concurrent.Start(t.Context(), func(ctx context.Context) { KeepRegistered(ctx, f.Config) })()

	<-isDown
	select {
	case <-f.ready:
		t.Error("the outage has ended the hold")
	case <-time.After(10 * time.Second):
	}
}

// Without a node, 'muster run' can't even find its address, so it never gets to a registration.
func TestRecordOfAHoldIsUsedBeforeTheRegistration(t *testing.T) {
	if testing.Short() {
		t.Skip("an outage takes 5 s")
	}
	t.Parallel()
	f := newFixture(t)
	f.CacheFile = filepath.Join(t.TempDir(), "cache")
	f.Instance.Metadata = map[string]string{"version": "2"}
	must(t, held.RecordsBeside(f.CacheFile).Set(&f.Instance, registry.RolloutRolledBack))
	f.OnRetry = func(error) {}
	f.SetAddress = func(context.Context, *registry.Instance) error { return &apiclient.UnreachableError{} }
	logged := make(chan string, 1)
	f.Readiness.Log = func(line string) { logged <- line }
	defer concurrent.Start(t.Context(), func(ctx context.Context) { KeepRegistered(ctx, f.Config) })()

	select {
	case <-f.ready:
		t.Error("the rejected version is ready")
	case line := <-logged:
		if !strings.Contains(line, "web 2 was rejected") {
			t.Errorf("got %q, want the rejection", line)
		}
	}
}
