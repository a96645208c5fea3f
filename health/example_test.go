package health_test

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"time"

	"github.com/musterhq/muster/health"
	"github.com/musterhq/muster/registry"
)

// This example checks an instance with the default HTTP check. The instance becomes unhealthy when
// its server shuts down.
func ExampleNew() {
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	at := netip.MustParseAddrPort(server.Listener.Addr().String())
	reg := registry.New()
	_, err := reg.Register(registry.Instance{
		Service: "payments", ID: "p1", Address: at.Addr().String(), Port: int(at.Port()),
	})
	if err != nil {
		log.Fatal(err)
	}

	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	result := make(chan error)
	go func() { result <- health.New(reg, 100*time.Millisecond, 100*time.Millisecond).Start(ctx) }()
	waitUntil := func(status registry.Status) {
		for snapshot := range reg.Watch(ctx, "payments") {
			if p1 := snapshot.Instances[0]; p1.Reported.Status == status {
				fmt.Println(p1.ID, "is", p1.Status)
				return
			}
		}
	}
	waitUntil(registry.Healthy)
	server.Close()
	waitUntil(registry.Unhealthy)
	stop()
	fmt.Println(<-result)
	// Output:
	// p1 is healthy
	// p1 is unhealthy
	// <nil>
}
