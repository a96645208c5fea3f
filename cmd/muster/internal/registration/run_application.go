package registration

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os/exec"
	"strings"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/cmd/muster/internal/ports"
	"github.com/musterhq/muster/cmd/muster/internal/sidecar"
	"github.com/musterhq/muster/internal/client/lifecycle"
	"github.com/musterhq/muster/internal/tracing"
	"github.com/musterhq/muster/proxy"
	"github.com/musterhq/muster/registrar/process"
	"github.com/musterhq/muster/registry"
)

// proxyShutdownTimeout is how long the proxy may take to pass on what the process has sent before
// it exited.
const proxyShutdownTimeout = 2 * time.Second

// run starts the services that the application depends on (its identity, the forwarder and the
// proxy), and then the application itself. They are stopped in reverse order. It returns when the
// application exits or, if there is no command, when ctx ends.
func (r *runFlags) run(ctx context.Context, p *cli.Program) (err error) {
	// The child must inherit the original environment and output. So it is prepared before
	// r.proxy.Open removes proxy variables, and before DetachOutput replaces the writers.
	child := r.newChild(ctx, p)
	readiness, stopRelay := connectSupervisor(p, child)
	defer stopRelay()
	if r.readyAddr != "" {
		listener, err := ports.ListenTCP(ctx, r.readyAddr, "--ready-addr")
		if err != nil {
			return err
		}
		defer ports.ServeHTTP(ctx, listener, lifecycle.Probe(readiness.IsReady))()
	}
	var config proxy.Config
	if r.withProxy {
		if config, err = r.proxy.Open(ctx); err != nil {
			return err
		}
	}
	if err := r.identity.Validate(config); err != nil {
		return err
	}
	if r.withProxy && r.withIdentity {
		if err := config.AdmitOnlyOwnUsers(child != nil); err != nil {
			return err
		}
	}
	if child != nil {
		child.Env = append(child.Env, r.variables(config)...)
	}
	p.DetachOutput(cli.ReportLostLines)
	r.announce(p, config)

	logOptions := &slog.HandlerOptions{Level: slog.LevelWarn}
	log := tracing.WithTraceID(slog.New(slog.NewTextHandler(p.Stderr, logOptions)))
	tracers, stopTracing := r.startTracing(ctx, log)
	defer stopTracing()
	sdk, err := r.newSDK(p, tracers, log)
	if err != nil {
		return err
	}
	defer func() { _ = sdk.Close() }()

	stopIdentity, err := r.identity.Start(ctx, sdk)
	if err != nil {
		return err
	}
	defer stopIdentity()
	if r.forward != "" {
		if err := r.startForwarder(ctx, sdk); err != nil {
			return err
		}
		defer r.stopForwarder(ctx)
	}
	if r.withProxy {
		config.Client = sdk
		config.Tracers = tracers
		config.Logger = log
		config.HasForwarder = r.forward != ""
		stop, err := sidecar.StartProxy(ctx, config)
		if err != nil {
			return err
		}
		defer stop(proxyShutdownTimeout)
	}

	if !r.registers() {
		return r.runUnregistered(ctx, p, child, readiness)
	}
	return r.runRegistered(ctx, p, sdk, child, readiness, describeProxy(config))
}

// newSDK returns the client that the registration, the forwarder and the proxy share.
func (r *runFlags) newSDK(p *cli.Program, tracers trace.TracerProvider, log *slog.Logger) (*client.Client, error) {
	config := client.Config{
		Caller:          r.service,
		CacheFile:       r.proxy.CacheFile,
		TracerProvider:  tracers,
		Logger:          log,
		Identity:        r.identity.Name,
		IdentityDir:     r.identity.Dir,
		RejectPlaintext: r.forward != "" && !r.allowPlain,
	}
	// A version needs the directory for the record of its hold.
	if _, hasVersion := r.instance.Metadata["version"]; hasVersion || r.withProxy || r.withIdentity {
		sidecar.UseCacheDirectory(p, &config)
	}
	r.proxy.CacheFile = config.CacheFile
	apiclient.CommandOf(&config).PrintsRegistrationState = r.registers()
	return p.Connection.SDKClient(config)
}

// announce prints the consequences of the flags that might surprise the user: who can call the
// application, and where it must listen.
func (r *runFlags) announce(p *cli.Program, config proxy.Config) {
	acceptsMTLS := r.instance.Identity
	switch {
	case !r.registers():
		fmt.Fprintf(p.Stderr, "muster: not registering %s because --port is not set%s\n",
			r.service, describeProxy(config))
	case r.forward != "":
		fmt.Fprintf(p.Stderr, "muster: %s\n", r.describeAdmission())
	case r.withIdentity && !acceptsMTLS:
		fmt.Fprintf(p.Stderr, "muster: callers connect to port %d in plaintext; "+
			"to have Muster terminate mTLS, add --forward; if the application terminates mTLS itself, add --mtls\n",
			r.instance.Port)
	}
	if r.portForChild != 0 {
		fmt.Fprintf(p.Stderr, "muster: the application must listen on port %d (available as $PORT)\n",
			r.portForChild)
	}
}

// describeProxy returns the addresses of the proxy for the end of a message, or "" if there is
// none.
func describeProxy(config proxy.Config) string {
	if config.HTTP == nil {
		return ""
	}
	var text strings.Builder
	for _, a := range sidecar.ProxyAddresses(config) {
		fmt.Fprintf(&text, "; proxy %s %s", a.Key, a.Value)
	}
	return text.String()
}

func (r *runFlags) runUnregistered(
	ctx context.Context, p *cli.Program, child *exec.Cmd, readiness *lifecycle.Reporter,
) error {
	return process.RunUnregistered(ctx, child, r.stopSignal, readiness, func() {
		if err := p.Connection.CheckAccess(ctx); err != nil {
			fmt.Fprintf(p.Stderr, "muster: %s\n", cli.ErrorMessage(err))
		}
	})
}

// runRegistered keeps the application registered. child is nil if the application already runs.
func (r *runFlags) runRegistered(
	ctx context.Context, p *cli.Program, sdk *client.Client, child *exec.Cmd, readiness *lifecycle.Reporter,
	proxyAddresses string,
) error {
	apiClient, err := p.Connection.Client()
	if err != nil {
		return err
	}

	notYet := func(err error) {
		if errors.Is(err, process.ErrPortTaken) {
			err = fmt.Errorf("%w; to run a one-off job, omit --port", err)
		}
		fmt.Fprintf(p.Stderr, "muster: not registered yet, retrying: %s%s\n", err, proxyAddresses)
	}
	config := process.Config{
		Client:        sdk,
		API:           apiClient,
		CacheFile:     r.proxy.CacheFile,
		Instance:      r.instance,
		WatchPort:     r.watchPort,
		Application:   r.application,
		StopSignal:    r.stopSignal,
		Drain:         r.drain,
		ShutdownDelay: r.shutdownDelay,
		CheckAccess:   func() error { return p.Connection.CheckAccess(ctx, r.service) },
		SetAddress:    func(ctx context.Context, i *registry.Instance) error { return setAddress(ctx, p, &i.Address) },
		WatchAddress:  watchAddress(sdk, r.instance.Address),
		Observe: func(ctx context.Context, registration *client.Registration) {
			kept := keptRegistration{Registration: registration, stderr: p.Stderr}
			if !kept.awaitSuccess(ctx, notYet) {
				return
			}
			r.announceRegistration(p, kept.Instance(), proxyAddresses)
			kept.reportProblems(ctx, true)
		},
		Readiness: readiness,
		OnRetry:   notYet,
		OnError:   func(err error) { fmt.Fprintf(p.Stderr, "muster: %s\n", cli.ErrorMessage(err)) },
	}
	if r.forwarder != nil {
		config.CheckForwarder = r.checkForwarder
	}
	if child == nil {
		return process.KeepRegistered(ctx, config)
	}
	return process.Run(ctx, child, config)
}

func (r *runFlags) announceRegistration(p *cli.Program, i registry.Instance, proxyAddresses string) {
	fmt.Fprintf(p.Stderr, "muster: registered %s %s at %s%s\n",
		i.DisplayService(), i.ID, cli.AddressOf(&i), proxyAddresses)
	if i.Maintenance.Enabled {
		fmt.Fprintf(p.Stderr, "muster: warning: the instance is not receiving traffic because it is %s\n", i.Problem())
	}
	if exposed := i.Metadata[api.ExposedKey]; exposed != "" {
		fmt.Fprintf(p.Stderr, "muster: warning: the application is also listening on %s, "+
			"so callers can bypass mTLS; once access rules are enforced, the application will fail to start; %s\n",
			exposed, r.exposureCheck().Advice())
	}
}

// startTracing returns a nil provider unless there is a proxy and the environment asks for traces.
func (r *runFlags) startTracing(ctx context.Context, log *slog.Logger) (_ trace.TracerProvider, stop func()) {
	if !r.withProxy {
		return nil, func() {}
	}
	return tracing.Start(ctx, log, r.service)
}
