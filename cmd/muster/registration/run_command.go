package registration

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/cmd/muster/cli"
	"github.com/musterhq/muster/cmd/muster/ports"
	"github.com/musterhq/muster/cmd/muster/sidecar"
	"github.com/musterhq/muster/internal/tracing"
	"github.com/musterhq/muster/proxy"
	"github.com/musterhq/muster/proxy/proxyenv"
	"github.com/musterhq/muster/registrar/process"
	"github.com/musterhq/muster/registrar/process/systemd"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/server"
)

const (
	// defaultRunDrain leaves the process most of the 10 s that container runtimes allow for a stop.
	defaultRunDrain = 3 * time.Second

	// runProxyStop is how long the proxy may take to pass on what the process has sent before it
	// exited.
	runProxyStop = 2 * time.Second
)

type runFlags struct {
	registrationFlags
	watchPort bool
	drain     time.Duration
	withProxy bool
	proxy     sidecar.ProxyFlags

	withIdentity bool
	identity     sidecar.IdentityFlags
	forward      string
}

// Run returns the command 'muster run'.
func Run(p *cli.Program) *cobra.Command {
	r := runFlags{registrationFlags: registrationFlags{metadata: cli.KeyValues{}}}
	cmd := &cobra.Command{
		Use:   "run SERVICE --port PORT [flags] -- COMMAND [ARGUMENT...]",
		Short: "Run an application and keep it registered",
		Long: `Run an application, and keep it registered while it can respond.

The instance is registered when its port accepts TCP connections, and is unhealthy while the port refuses them. For an
application without a TCP port, use --watch-port=false. The application runs even if no node can be reached, or if a
newer process takes the instance over. Under systemd with Type=notify, the start is complete after the first try to
register.

Signals are passed on to the process. Before SIGTERM and SIGINT, the instance is deregistered, and clients get the
time of --drain to notice that. The command ends as the process did: with the same exit status, or by the same signal.
The status is 127 if COMMAND is not found, and 126 if it can't be executed. As the first process of a container, the
command also reaps orphaned processes. There it can't end by a signal, and exits with 128 plus the number of the
signal.

With --proxy, the application can call other services by name, such as http://payments/charge. The command then also
runs a proxy until the process exits, and sets http_proxy and HTTP_PROXY for the process. It adds localhost to
no_proxy and NO_PROXY. See 'muster proxy --help'.

With --identity, the command gets a certificate for the service, and the proxy calls with mutual TLS. With --forward,
the command also listens at --port, accepts mutual TLS there, follows 'muster allow', and passes each connection on to
the application. If the cluster refuses the certificate, the application does not start. With --identity-dir, it
starts when the files are there.`,
		Example: `  muster run web --port 8000 -- python3 -m http.server 8000
  muster run payments --port 8080 --ttl 5s --tag v2 -- ./payments --listen :8080
  muster run shop --port 8000 --proxy-tcp 5432=postgres -- node shop.js
  muster run shop --port 8000 --identity --forward 127.0.0.1:8001 --proxy -- node shop.js`,
		Args: func(cmd *cobra.Command, args []string) error {
			dash := cmd.ArgsLenAtDash()
			hasWordsAfterDash := dash >= 0 && dash < len(args)
			if !hasWordsAfterDash || args[dash] == "" {
				return cli.Usagef("the command is missing: write it after --, for example: %s", cli.UsageLine(cmd))
			}
			return cli.ExactArgs("SERVICE")(cmd, args[:dash])
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			instance, err := r.build(args[0])
			if err != nil {
				return err
			}
			r.proxy.Zone = instance.Zone
			if !cmd.Flags().Changed("proxy") {
				r.withProxy = len(r.proxy.TCP) > 0
			}
			if err := r.checkProxyFlags(cmd.Flags()); err != nil {
				return err
			}
			return runRegistered(cmd.Context(), p, &r, instance, args[1:])
		},
	}
	cli.AddSettings(cmd.Flags(), r.addSettingsTo)
	return ports.WithPprof(cmd, &r.proxy.AllowedHosts)
}

func (r *runFlags) addSettingsTo(settings *pflag.FlagSet) {
	r.registrationFlags.addTo(settings)
	r.ttl = client.DefaultTTL
	settings.Lookup("ttl").DefValue = client.DefaultTTL.String()
	settings.Lookup("ttl").Usage = "lease: the instance becomes unhealthy without a heartbeat for this long"
	settings.Lookup("deregister-after").Usage = "deregister the instance this long after its lease has expired " +
		"(default 72h)"
	settings.Lookup("zone").Usage = "zone of the instance; the proxy prefers instances in this zone"
	settings.BoolVar(&r.watchPort, "watch-port", true, "list the instance only while its port accepts TCP connections")
	settings.DurationVar(&r.drain, "drain", defaultRunDrain,
		"longest time that SIGTERM and SIGINT wait for the deregistration")
	settings.BoolVar(&r.withProxy, "proxy", false,
		"run a proxy through which the application calls other services; --proxy-tcp implies it")
	r.proxy.AddTo(settings, "proxy-", "127.0.0.1:0")
	settings.BoolVar(&r.withIdentity, "identity", false, "get a certificate for the service, for mutual TLS")
	settings.StringVar(&r.forward, "forward", "",
		"accept mutual TLS at --port, and pass each connection to the application at this loopback `address`")
	r.identity.AddTo(settings)
}

// checkProxyFlags refuses flags of the proxy on a command line that starts none.
func (r *runFlags) checkProxyFlags(flags *pflag.FlagSet) (err error) {
	flags.Visit(func(f *pflag.Flag) {
		// The forwarder also uses the cache file, to keep the access rules.
		isForForwarder := r.forward != "" && f.Name == "proxy-cache-file"
		needsProxy := strings.HasPrefix(f.Name, r.proxy.Prefix) && !isForForwarder
		if needsProxy && !r.withProxy {
			err = cli.Usagef("--%s needs --proxy", f.Name)
		}
	})
	return err
}

func (r *runFlags) build(service string) (registry.Instance, error) {
	if err := validateDrain(r.drain); err != nil {
		return registry.Instance{}, err
	}
	if r.forward != "" && !r.withIdentity {
		return registry.Instance{}, cli.Usagef("--forward needs --identity")
	}
	if r.forward != "" && !server.IsLoopback(r.forward) {
		return registry.Instance{}, cli.Usagef("--forward must be on loopback, "+
			"such as 127.0.0.1:8001, because it carries plain text; not %q", r.forward)
	}
	r.instance.Identity = r.forward != ""
	if r.withIdentity {
		r.identity.Name = service
	}
	return r.registrationFlags.build(service)
}

// runRegistered runs an application and keeps it registered until it exits or is told to stop.
func runRegistered(
	ctx context.Context, p *cli.Program, flags *runFlags, instance registry.Instance, command []string,
) (err error) {
	//nolint:gosec // the user's command
	child := exec.CommandContext(context.WithoutCancel(ctx), command[0], command[1:]...)
	child.Stdin = os.Stdin
	child.Stdout = p.Stdout
	child.Stderr = p.Stderr
	p.DetachOutput(cli.ReportLostLines) // The child process writes directly to the terminal or pipe.

	var config proxy.Config
	if flags.withProxy {
		child.Env = os.Environ() // Open removes variables that the application must still get.
		if config, err = flags.proxy.Open(ctx); err != nil {
			return err
		}
		child.Env = append(child.Env, proxyenv.ForApplication(config.HTTP.Addr())...)
	}
	if err := flags.identity.Validate(config); err != nil {
		return err
	}
	child.Env = append(child.Environ(), flags.identity.Variables()...)

	log := tracing.WithTraceID(slog.New(slog.NewTextHandler(p.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})))
	tracers, stopTracing := flags.startTracing(ctx, instance.Service, log)
	defer stopTracing()
	sdk, err := p.Connection.SDKClient(client.Config{
		Caller:         instance.Service,
		CacheFile:      flags.proxy.CacheFile,
		TracerProvider: tracers,
		Logger:         slog.New(withoutRegistrationState{log.Handler()}),
		Identity:       flags.identity.Name,
		IdentityDir:    flags.identity.Dir,
	})
	if err != nil {
		return err
	}
	defer func() { _ = sdk.Close() }()

	stopIdentity, err := flags.identity.Start(ctx, sdk)
	if err != nil {
		return err
	}
	defer stopIdentity()
	if flags.forward != "" {
		stop, err := startForwarder(ctx, sdk, &instance, flags.forward)
		if err != nil {
			return err
		}
		defer stop()
	}

	var listening strings.Builder
	if flags.withProxy {
		config.Client = sdk
		config.Tracers = tracers
		config.Logger = log
		stop, err := sidecar.StartProxy(ctx, config)
		if err != nil {
			return err
		}
		defer stop(runProxyStop)
		for _, a := range sidecar.ProxyAddresses(config) {
			fmt.Fprintf(&listening, "; proxy %s %s", a.Key, a.Value)
		}
	}

	notYet := func(err error) {
		fmt.Fprintf(p.Stderr, "muster: not registered yet, retrying: %s%s\n", err, listening.String())
	}
	// Rolling restarts wait until systemd is notified. That happens after the first try to
	// register, even if the registry is down. Otherwise systemd would end the application after its
	// start timeout.
	ready := sync.OnceFunc(func() { notifyReady(p) })
	return process.Run(ctx, child, process.Config{
		Client:      sdk,
		Instance:    instance,
		WatchPort:   flags.watchPort,
		Drain:       flags.drain,
		CheckAccess: func() error { return p.Connection.CheckAccess(ctx, instance.Service) },
		SetAddress: func(ctx context.Context, i *registry.Instance) error {
			err := setAddress(ctx, p, &i.Address)
			if err != nil {
				ready()
			}
			return err
		},
		Observe: func(ctx context.Context, r *client.Registration) {
			kept := keptRegistration{Registration: r, stderr: p.Stderr}
			_, _ = kept.firstResult(ctx) // awaitSuccess reports an error.
			ready()
			if kept.awaitSuccess(ctx, notYet) {
				i := r.Instance()
				fmt.Fprintf(p.Stderr, "muster: registered %s %s at %s%s\n",
					i.Spelling(), i.ID, cli.AddressOf(&i), listening.String())
				warnIfExposed(ctx, p, &i, flags.forward)
				kept.reportProblems(ctx, true)
			}
		},
		OnRetry: notYet,
		OnError: func(err error) { fmt.Fprintf(p.Stderr, "muster: %s\n", cli.ErrorMessage(err)) },
	})
}

// startTracing returns nil unless there is a proxy and the environment asks for traces. The
// application reads the same variables, so a value that only the application understands is no
// error.
func (r *runFlags) startTracing(
	ctx context.Context, service string, log *slog.Logger,
) (_ trace.TracerProvider, stop func()) {
	if !r.withProxy {
		return nil, func() {}
	}
	tracing.LogErrors(log)
	tracers, stop, err := tracing.Start(ctx, service)
	if err != nil {
		log.WarnContext(ctx, "the proxy exports no traces", "error", err)
	}
	return tracers, stop
}

// withoutRegistrationState leaves out the lines of the SDK that [keptRegistration.reportProblems]
// prints in its own words.
type withoutRegistrationState struct{ slog.Handler }

func (h withoutRegistrationState) Handle(ctx context.Context, r slog.Record) error {
	if r.Message == "registration state changed" {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}

// notifyReady tells systemd that the start is complete, if the unit waits for that.
func notifyReady(p *cli.Program) {
	if socket := p.Getenv("NOTIFY_SOCKET"); socket != "" {
		if err := systemd.Notify(socket, "READY=1"); err != nil {
			fmt.Fprintf(p.Stderr, "muster: can't report the start to systemd: %s\n", err)
		}
	}
}
