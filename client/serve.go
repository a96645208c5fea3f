package client

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/musterhq/muster/internal/client/lifecycle"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/mtls"
	"github.com/musterhq/muster/registry"
)

// defaultShutdownTimeout and the drain fit into the 30 s that Kubernetes allows for a stop.
const defaultShutdownTimeout = 20 * time.Second

// ServeOption configures a call to [Client.Serve].
type ServeOption func(*serveOptions)

type serveOptions struct {
	health          func(context.Context) error // nil for none
	shutdownTimeout time.Duration
}

// WithHealth lets a function, such as a database's PingContext, decide the health of the instance.
// The instance is not in discovery, and not ready, before the function has returned nil once.
//
// The function is called every second, and a call that takes more than 5 seconds has failed. Three
// failures in a row make the instance unhealthy, and one success makes it healthy again. Everyone
// who may read the service can see the text of the error. The results also count for the instance's
// ttl checks.
func WithHealth(check func(context.Context) error) ServeOption {
	return func(o *serveOptions) { o.health = check }
}

// WithShutdownTimeout sets how long [Client.Serve] waits for open requests, streams and hijacked
// connections after the drain. The default is 20 seconds.
func WithShutdownTimeout(d time.Duration) ServeOption {
	return func(o *serveOptions) { o.shutdownTimeout = d }
}

// Serve runs a server on a listener as an instance of a service, until ctx is done. It does for a
// Go program what 'muster run' does for others:
//
//  1. It starts the server, with mTLS if [Config.Identity] is set; see [Client.Listener].
//  2. It registers the instance. By default, the port is that of the listener. So is the address,
//     unless the listener accepts connections at all addresses. Then it is [Client.LocalAddress],
//     and the registration follows its changes.
//  3. It waits until the instance is ready, as [Registration.AwaitReady] does. Then it notifies
//     systemd, and [Client.ReadyHandler] begins to respond with 200.
//  4. When ctx is done, it drains the instance for up to 3 seconds, and shuts the server down
//     gracefully. Connections that are still open after [WithShutdownTimeout] are cut off.
//
// Serve returns nil after such a stop. It logs the problems that do not end it, such as an outage of
// the registry or a drain that some caller has not acknowledged. It returns an error if an argument
// is invalid, if the server stops by itself, or if the client is closed. It always closes l.
//
// To run several servers, set all of them up, and then call Serve for each concurrently. systemd is
// notified when all calls that have begun are ready.
func (c *Client) Serve(
	ctx context.Context, instance registry.Instance, l net.Listener, server Server, opts ...ServeOption,
) error {
	options := serveOptions{shutdownTimeout: defaultShutdownTimeout}
	for _, set := range opts {
		set(&options)
	}
	s, err := c.newService(instance, l, server, options)
	if err == nil {
		err = s.run(ctx)
	} else if l != nil {
		_ = l.Close()
	}
	if err != nil {
		return fmt.Errorf("serve %q: %w", instance.Service, err)
	}
	return nil
}

// service is the state of one call of [Client.Serve].
type service struct {
	serveOptions
	client      *Client
	logger      *slog.Logger
	listener    net.Listener
	connections trackingListener // below mTLS, so that it sees the sockets
	server      stoppableServer
	life        lifecycle.Keeper[*Registration]
	ownHealth   *ownHealth
	abort       context.CancelCauseFunc // makes Serve stop and return the error
}

// newService checks the arguments of [Client.Serve], so that an outage can't hide a mistake.
func (c *Client) newService(
	instance registry.Instance, l net.Listener, server Server, options serveOptions,
) (_ *service, err error) {
	if l == nil {
		return nil, errors.New("listener is nil")
	}
	if options.shutdownTimeout < 0 {
		return nil, fmt.Errorf("invalid shutdown timeout %s: must not be negative", options.shutdownTimeout)
	}
	if identity := c.config.Identity; identity != "" && identity != registry.FoldName(instance.Service) {
		return nil, fmt.Errorf("the client has the identity %s, whose certificate this service cannot use; "+
			"create a client for each service", identity)
	}
	s := &service{serveOptions: options, client: c, listener: l, logger: c.Logger().With("service", instance.Service)}
	if s.server, err = stoppable(server); err != nil {
		return nil, err
	}
	s.life.Application = s
	s.life.Config = &lifecycle.Config{
		API:       c.calls,
		CacheFile: c.config.CacheFile,
		Instance:  instance,
		Drain:     lifecycle.DefaultDrain,
		OnRetry:   func(err error) { s.logger.Warn("instance is not registered yet, retrying", "error", err) },
		OnError:   s.logProblem,
	}
	return s, s.planEndpoint()
}

func (s *service) logProblem(err error) {
	if _, isDeregistered := errors.AsType[*DrainError](err); isDeregistered {
		s.logger.Warn("some callers may not have learned of the drain", "error", err)
	} else {
		s.logger.Warn("instance has a problem", "error", err)
	}
}

// run serves until ctx ends or the service fails, and then stops it.
func (s *service) run(ctx context.Context) error {
	c := s.client
	// The context of the application only requests the stop, so that its cause is no error of Serve.
	running, release := c.registrations.untilClosed(context.WithoutCancel(ctx))
	defer release()
	running, s.abort = context.WithCancelCause(running)
	defer s.abort(nil)

	readiness, forget := s.newReporter()
	defer forget()
	s.life.Readiness = readiness
	s.ownHealth = s.newOwnHealth()

	if _, hasMutualTLS := s.listener.(*mtls.Listener); !hasMutualTLS {
		s.connections.Listener = s.listener
		s.listener = c.Listener(&s.connections)
	}
	defer func() { _ = s.listener.Close() }()
	go func() { s.abort(stoppedEarly(s.server.serve(s.listener))) }()

	var failure error
	if ctx.Err() == nil {
		stop := concurrent.Start(running, s.ownHealth.run, s.life.Run)
		select {
		case <-ctx.Done():
		case <-running.Done():
			failure = context.Cause(running)
		}
		readiness.ReportStopping()
		stop()
	}
	s.stop(context.WithoutCancel(ctx), failure)
	return failure
}

// stop ends the registration and the server. failure is nil if the application has asked for that.
func (s *service) stop(ctx context.Context, failure error) {
	r := s.life.Registration
	if failure == nil {
		s.logger.InfoContext(ctx, "draining the instance and shutting down")
		s.life.DrainInstance(ctx)
	}
	// A drain that has failed may not have deregistered the instance.
	closed := make(chan error, 1)
	go func() { closed <- closeRegistration(ctx, r, failure) }()
	if !s.shutDown(ctx) {
		s.logger.WarnContext(ctx, "cut off the connections that were still open", "after", s.shutdownTimeout)
	}
	if err := <-closed; err != nil {
		s.logger.WarnContext(ctx, "instance stays registered until its lease expires", "error", err)
	}
}

// closeRegistration closes r, which may be nil. If the server has failed, the history shows a
// crash, so that the service does not seem to have been retired.
func closeRegistration(ctx context.Context, r *Registration, failure error) error {
	ctx, cancel := context.WithTimeout(ctx, lifecycle.DefaultDrain)
	defer cancel()
	switch {
	case r == nil:
		return nil
	case errors.Is(failure, errServerFailed):
		return r.CloseAfterExit(ctx, registry.Exit{Status: 1})
	default:
		return r.Close(ctx)
	}
}

// CanServe implements [lifecycle.Application].
func (s *service) CanServe(ctx context.Context) bool {
	return s.ownHealth.hasPassed() && s.checkListener(ctx) == nil
}

// checkListener returns an error if a listener with mTLS still lacks its certificate or its access
// rules after a short wait. It then accepts nothing, so not even an outage may complete the start.
func (s *service) checkListener(ctx context.Context) error {
	l, hasMutualTLS := s.listener.(*mtls.Listener)
	if !hasMutualTLS {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, readyReadTimeout)
	defer cancel()
	return l.Await(ctx)
}

// Register implements [lifecycle.Application].
func (s *service) Register(ctx context.Context) *Registration {
	if !s.life.Retry(ctx, lifecycle.RetryTimes{Interval: time.Second}, func() error { return s.checkListener(ctx) }) {
		return nil
	}
	options, ok := s.ownHealth.registerOptions(ctx)
	if !ok {
		return nil
	}
	r, err := s.client.Register(ctx, s.life.Instance, append(options, InBackground())...)
	if err != nil {
		s.abort(err)
	}
	return r
}

// Follow implements [lifecycle.Application].
func (s *service) Follow(ctx context.Context, r *Registration) { s.ownHealth.report(ctx, r) }
