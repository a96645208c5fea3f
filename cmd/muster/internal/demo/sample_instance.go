package demo

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	mathrand "math/rand/v2"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/client/mesh"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/span"
	"github.com/musterhq/muster/registry"
)

// sampleConfig returns the settings that all SDK clients of the demo share. The token keeps the SDK
// from taking the user's own from the environment; an insecure cluster ignores it. A log would disturb
// the screen.
func sampleConfig(nodes []string) client.Config {
	return client.Config{Addrs: nodes, Token: "none", Logger: slog.New(slog.DiscardHandler)}
}

// instance is a running instance of a sample service.
type instance struct {
	service  sample
	id       string
	version  string
	tracer   trace.Tracer
	resumed  atomic.Pointer[chan struct{}] // closed at the end of a pause; nil if the instance is not paused
	lastCall atomic.Int64                  // in Unix nanoseconds
	requests atomic.Uint64
	fails    atomic.Bool

	toRegistry   http.Transport
	client       *client.Client
	registration *client.Registration
	mesh         *mesh.Transport
	server       *http.Server
	serving      sync.WaitGroup
}

// zone returns the zone of the nth node, or of the nth instance of a service.
func zone(n int) string { return fmt.Sprintf("zone-%c", 'a'+n%3) }

// startInstance starts and registers the nth instance of a service.
func startInstance(
	ctx context.Context, nodes []string, service sample, n int, traces trace.TracerProvider,
) (*instance, error) {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}

	i := &instance{
		service: service,
		id:      service.id(n),
		version: service.versions[n],
		tracer:  traces.Tracer(span.Scope),
	}
	config := sampleConfig(nodes)
	config.Name = i.id
	config.Transport = i
	config.TracerProvider = traces
	if i.client, err = client.New(config); err != nil {
		return nil, errors.Join(err, listener.Close())
	}

	hedging := mesh.Hedging{After: hedgeAfter}
	if service.name == "storefront" {
		// storefront waits until orders has hedged its call, so that a trace shows one retry for
		// one paused instance.
		hedging.After *= 3
	}
	// A call to a paused instance succeeds through its hedge. The default retry budget does not
	// cover that many hedges.
	i.mesh = mesh.NewTransport(i.client,
		mesh.WithTracerProvider(traces),
		mesh.WithHedging(hedging),
		mesh.WithBudget(mesh.Budget{Share: 1, Floor: 10}),
	)

	routes := http.NewServeMux()
	routes.Handle("/", mesh.Handler(i, mesh.WithTracerProvider(traces)))
	routes.Handle("/health", i) // without a span
	if service.name == "storefront" {
		routes.HandleFunc("GET /{$}", serveShopPage)
	}
	i.server = &http.Server{Handler: routes, ReadHeaderTimeout: callTimeout}
	i.serving.Go(func() { _ = i.server.Serve(listener) })

	track := "stable"
	if service.versions[n] != service.versions[0] {
		track = "canary"
	}
	check := registry.Check{Type: "http", Path: "/health", Interval: registry.Duration(time.Second), Rise: 1}
	i.registration, err = i.client.Register(ctx, registry.Instance{
		Service:  service.name,
		ID:       i.id,
		Address:  "127.0.0.1",
		Port:     listener.Addr().(*net.TCPAddr).Port,
		Zone:     zone(n),
		Tags:     []string{track},
		Metadata: map[string]string{"version": service.versions[n]},
		Checks:   []registry.Check{check},
	}, client.WithTTL(10*time.Second))
	if err != nil {
		i.close()
		return nil, err
	}
	return i, nil
}

func (i *instance) close() {
	_ = i.server.Close()
	i.serving.Wait()
	_ = i.mesh.Close()
	_ = i.client.Close()
	i.toRegistry.CloseIdleConnections()
}

func (i *instance) waitWhilePaused(ctx context.Context) {
	if resumed := i.resumed.Load(); resumed != nil {
		select {
		case <-*resumed:
		case <-ctx.Done():
		}
	}
}

// RoundTrip sends a request of the SDK to the registry.
// It waits during a pause, so that no heartbeat is sent.
func (i *instance) RoundTrip(r *http.Request) (*http.Response, error) {
	i.waitWhilePaused(r.Context())
	return i.toRegistry.RoundTrip(r)
}

// ServeHTTP serves health checks and calls. The response has a line with the name and the version of
// each service that took part.
func (i *instance) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	i.waitWhilePaused(r.Context())
	var response bytes.Buffer
	fmt.Fprintln(&response, i.service.name, i.version)
	if r.URL.Path != "/health" {
		i.lastCall.Store(time.Now().UnixNano())
		concurrent.Sleep(r.Context(), i.service.work)
		if i.failsNow() {
			http.Error(w, i.id+" is failing on purpose", http.StatusInternalServerError)
			return
		}
		if err := i.callDependencies(r.Context(), r.Header.Get("Idempotency-Key"), &response); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
	}
	_, _ = response.WriteTo(w)
}

// failsNow decides whether the instance fails a call: always after [Samples.Fail], and at random in
// a bad version.
func (i *instance) failsNow() bool {
	if i.fails.Load() {
		return true
	}
	return i.service.bad && mathrand.Float64() < badShare
}

// checkout is a call of storefront, and the root of its trace.
func (i *instance) checkout(ctx context.Context) error {
	ctx, root := i.tracer.Start(ctx, rootSpan)
	err := i.callDependencies(ctx, rand.Text(), io.Discard)
	span.End(root, apiclient.Failure(err))
	return err
}

// callDependencies calls the dependencies that are due for this request, one after the other.
func (i *instance) callDependencies(ctx context.Context, key string, responses io.Writer) error {
	n := i.requests.Add(1) - 1
	for _, d := range i.service.calls {
		if n%d.every != 0 {
			continue
		}
		if err := i.call(ctx, d.service, key, responses); err != nil {
			return err
		}
	}
	return nil
}

// call calls a service. The idempotency key allows retries and hedges.
func (i *instance) call(ctx context.Context, service, key string, responses io.Writer) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+service+"/", http.NoBody)
	if err != nil {
		return err
	}
	request.Header.Set("Idempotency-Key", key)
	response, err := i.mesh.RoundTrip(request)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s responded with %s: %q", service, response.Status, body)
	}
	_, err = responses.Write(body)
	return err
}

func (i *instance) awaitInstances(ctx context.Context, service string, want int) error {
	for {
		if found, _ := i.client.Discover(ctx, service); len(found) >= want {
			return nil
		}
		if !concurrent.Sleep(ctx, pollInterval) {
			return fmt.Errorf("not all instances of %s are healthy: %w", service, ctx.Err())
		}
	}
}
