package client

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/internal/span"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/lb/traffic"
	"github.com/musterhq/muster/mtls"
)

// Errors of the client. Errors of the registry, such as [registry.ErrServiceNotFound], work with
// [errors.Is], too.
var (
	// ErrClosed is returned after [Client.Close].
	ErrClosed = errors.New("client: closed")

	// ErrNoLeader means that a node has reported that the cluster has no leader, for example
	// because most nodes are down. Writes and [Linearizable] reads need a leader.
	ErrNoLeader = fault.ErrNoLeader

	// ErrOutcomeUnknown means that a write was sent, but its result did not arrive. The write may
	// have been applied, or may still be. It is safe to retry the call. The error also matches its
	// cause, such as [ErrNoLeader].
	ErrOutcomeUnknown = fault.ErrOutcomeUnknown

	// ErrUnauthorized means that the token is missing, wrong, expired or revoked. The client keeps
	// its cache, and retries its heartbeats and watches until a node accepts it again, for example
	// after [Config.TokenFile] has changed.
	ErrUnauthorized = api.ErrUnauthorized

	// ErrForbidden means that the token lacks a permission. The error names it.
	ErrForbidden = api.ErrForbidden

	// ErrLost is yielded by a watch if no node responds. The last snapshot may be outdated.
	// The watch continues.
	ErrLost = errors.New("client: no node responds")

	// ErrNewHistory is yielded by a watch if the cluster was restored from older data or replaced
	// by another cluster. The next snapshot may be older than the last one.
	ErrNewHistory = errors.New("client: the history of the cluster has changed")

	// ErrTooMany is returned if the client watches as many services as one stream can carry.
	ErrTooMany = errors.New("client: too many services are watched")

	// ErrTooLarge means that the instances of one service exceed the limit of the client, which is
	// 64 MiB for a watch. The client asks for the service again every 30 s. Its other services are
	// not affected.
	ErrTooLarge = apiclient.ErrTooLarge

	// ErrOtherCluster is returned if only nodes of another cluster respond. If that continues for
	// 30 s at an address in [Config.Addrs], the client switches to that cluster. It does not wait
	// for one that was recovered from its own.
	ErrOtherCluster = apiclient.ErrClusterMismatch
)

// Defaults of a [Config].
const (
	defaultTimeout = 10 * time.Second
	defaultLinger  = 2 * time.Minute
)

// Client is a client of one cluster. It is safe for concurrent use. An application needs only one.
type Client struct {
	apiOwner

	config        Config
	calls         *apiclient.Client
	tracer        callTracer
	cache         *cache
	registrations *registrations
	counter       *traffic.Counter
	identity      *mtls.Identity // nil without [Config.Identity]

	ctx     context.Context // of the background work; ends with the cause [ErrClosed]
	stop    context.CancelCauseFunc
	running sync.WaitGroup
}

// apiOwner keeps the name of the embedded field unexported.
type apiOwner = apiclient.Owner

var _ lb.Source = (*Client)(nil)

// New returns a client. It reads the files of the configuration, but does not connect to the
// registry, which may be down.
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
		Addresses: config.Addrs, Scatter: !config.InOrder, Session: true,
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

// Close stops all watches and heartbeats and waits for them. It cancels dials and tries that no
// call needs any more. Watches end with [ErrClosed]. Close does not deregister instances: their
// leases expire. Use [Registration.Close] for that.
//
// Drains no longer wait for this client, so first stop everything that calls instances which the
// client has discovered. The error is always nil.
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

// Logger returns [Config.Logger] or its default. Packages lb, mesh and grpcresolver use it.
func (c *Client) Logger() *slog.Logger { return c.config.Logger }

// UsesTLS reports whether the client reaches the nodes with TLS, as a secure cluster requires.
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
