package client

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/lb/roster"
	"github.com/musterhq/muster/internal/lb/traffic"
	"github.com/musterhq/muster/internal/span"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/mtls"
)

// These errors are returned by the client. Errors from the registry, such as
// [registry.ErrServiceNotFound], can also be matched with [errors.Is].
var (
	// ErrClosed is returned by calls made after [Client.Close].
	ErrClosed = errors.New("client: closed")

	// ErrNoLeader indicates that the cluster has no leader, for example because it has lost quorum.
	// Writes and [Linearizable] reads require a leader.
	ErrNoLeader = fault.ErrNoLeader

	// ErrOutcomeUnknown indicates that a write was sent but no result was received. The write may
	// have been applied, or may still be applied later. It is safe to retry the call. The returned
	// error also matches the underlying cause, such as [ErrNoLeader].
	ErrOutcomeUnknown = fault.ErrOutcomeUnknown

	// ErrUnauthorized indicates that the token is missing, invalid, expired or revoked. Cached data
	// remains available. The client retries heartbeats and watches until authentication succeeds,
	// for example after [Config.TokenFile] is updated.
	ErrUnauthorized = api.ErrUnauthorized

	// ErrForbidden indicates that the token does not grant a required permission. The returned
	// error names the permission.
	ErrForbidden = api.ErrForbidden

	// ErrUnreachable is reported by a watch when no node is responding. The watch keeps running,
	// but its most recent snapshot may be stale.
	ErrUnreachable = errors.New("client: no node is responding")

	// ErrClusterReset is reported by a watch after the cluster has been replaced by another cluster
	// or restored from older data. The next snapshot may be older than the previous one.
	ErrClusterReset = errors.New("client: cluster was replaced, or was restored from older data")

	// ErrTooManyServices is returned when the client has reached the limit on the number of
	// services that it can watch at once.
	ErrTooManyServices = errors.New("client: too many watched services")

	// ErrTooLarge indicates that a service's instance list exceeds the client's size limit, which
	// is 64 MiB for a watch. The client retries the failed watch every 30 seconds. Other services
	// are not affected.
	ErrTooLarge = apiclient.ErrTooLarge

	// ErrOtherCluster is returned when every reachable node belongs to a cluster other than the one
	// that the client has been using.
	//
	// If a node in [Config.Addrs] keeps reporting a different cluster for 30 seconds, the client
	// switches to that cluster. If that cluster was rebuilt from the old one with 'muster recover',
	// the client switches immediately.
	ErrOtherCluster = apiclient.ErrClusterMismatch
)

// Defaults of a [Config].
const (
	defaultTimeout = 10 * time.Second
	defaultLinger  = 2 * time.Minute
)

// Client is a client for a single Muster cluster. It is safe for concurrent use, and an application
// normally needs only one.
type Client struct {
	apiOwner
	listSharer

	config        Config
	calls         *apiclient.Client
	tracer        callTracer
	cache         *cache
	registrations *registrations
	counter       *traffic.Counter
	identity      *mtls.Identity // nil without [Config.Identity]
	serving       sync.Map       // has the [lifecycle.Reporter] of each running [Client.Serve] as a key

	ctx     context.Context // of the background work; ends with the cause [ErrClosed]
	stop    context.CancelCauseFunc
	running sync.WaitGroup
}

// These aliases keep the names of the embedded fields unexported.
type (
	apiOwner   = apiclient.Owner
	listSharer = roster.Sharer
)

var _ lb.Source = (*Client)(nil)

// New returns a client with the given configuration. It reads the files named in config but does
// not connect to the registry, so it succeeds even if the registry is down.
func New(config Config) (*Client, error) {
	if err := config.validate(); err != nil {
		return nil, err
	}
	config = config.withDefaults()
	identity, err := config.openIdentity()
	if err != nil {
		return nil, err
	}
	command := apiclient.CommandOf(&config)
	calls, err := apiclient.NewWith(apiclient.Options{
		Addresses: config.Addrs, ShuffleNodes: !config.InOrder, Session: true,
		Timeout: config.Timeout, TLS: config.TLSConfig, Transport: config.Transport, Logger: config.Logger,
		NoOutageLog: command.PrintsRegistrationState,
		Credentials: apiclient.Credentials{
			Token: auth.Secret(config.Token), TokenFile: config.TokenFile, CAFile: config.CAFile, TLSDir: config.TLSDir,
			TokenSetting: command.TokenSetting, CASetting: command.CASetting,
		},
	})
	if err != nil {
		return nil, err
	}
	ctx, stop := context.WithCancelCause(context.Background())
	c := &Client{
		apiOwner: apiclient.Owning(calls),
		config:   config,
		calls:    calls,
		tracer:   callTracer{config.TracerProvider.Tracer(span.Scope)},
		cache:    newCache(config.Linger, config.Logger),
		counter:  &traffic.Counter{ReportSoon: make(chan struct{}, 1), Identity: config.Identity},
		identity: identity,
		ctx:      ctx,
		stop:     stop,
	}
	c.listSharer = roster.NewSharer(c, c.watchShared)
	c.registrations = newRegistrations(c)
	stream := newStream(c)
	if config.CacheFile != "" {
		c.loadCacheFile(stream.policies)
		c.running.Go(func() { c.saveCacheFile(ctx) })
	}
	c.running.Go(func() { apiclient.KeepEndpointsFresh(ctx, calls) })
	c.running.Go(func() { stream.run(ctx) })
	c.running.Go(func() { c.revalidateOnDemand(ctx) })
	c.running.Go(func() { c.reportCalls(ctx) })
	if identity != nil {
		c.running.Go(func() { identity.KeepRenewed(ctx, c.renewCertificate, config.Logger) })
	}
	return c, nil
}

// Close stops all watches and heartbeats and waits for them to finish. Watches end with
// [ErrClosed], and any pending dials and requests are canceled. Close does not deregister
// instances; their leases simply expire. To deregister an instance, use [Registration.Close].
//
// Let in-flight calls to other services finish before calling Close. A draining instance does not
// wait for a closed client, so it may shut down while those calls are still running. Close always
// returns nil.
func (c *Client) Close() error {
	c.endWatch()
	c.cache.mu.Lock() // so that Listener starts no goroutine after this
	c.stop(ErrClosed)
	c.cache.mu.Unlock()
	c.registrations.wait()
	c.running.Wait()
	c.calls.Close()
	return nil
}

// Logger returns [Config.Logger], or the default logger if none was configured. It is used by
// packages lb, mesh and grpcresolver.
func (c *Client) Logger() *slog.Logger { return c.config.Logger }

// UsesTLS reports whether the client connects to the registry nodes over TLS.
func (c *Client) UsesTLS() bool { return c.calls.UsesTLS() }

// callTracer records the calls of the application.
// Package apiclient adds a child for each request to a node.
type callTracer struct{ tracer trace.Tracer }

// start starts the span of a call about a service, and about an instance unless id is "". The
// function end takes the address of the call's error, so that it can be deferred.
func (t callTracer) start(ctx context.Context, call, service, id string) (_ context.Context, end func(*error)) {
	ctx, s := t.tracer.Start(ctx, call)
	if s.IsRecording() {
		s.SetAttributes(span.Service.String(service))
		if id != "" {
			s.SetAttributes(span.Instance.String(id))
		}
	}
	return ctx, func(err *error) { span.End(s, apiclient.Failure(*err)) }
}
