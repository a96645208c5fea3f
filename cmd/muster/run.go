package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/tracing"
	"github.com/musterhq/muster/proxy"
	"github.com/musterhq/muster/registry"
)

const (
	// defaultRunDrain leaves the program most of the 10 s that container runtimes allow for a stop.
	defaultRunDrain = 3 * time.Second

	// The port of the program is tried every startInterval until it is open, and then every portInterval.
	startInterval = 100 * time.Millisecond
	portInterval  = time.Second

	// slowStart is after how long the user is told that the port is still closed.
	slowStart = 10 * time.Second

	// runProxyStop is how long the proxy may take to pass on what the program has sent before it exited.
	runProxyStop = 2 * time.Second
)

type runFlags struct {
	registrationFlags
	watchPort bool
	drain     time.Duration
	withProxy bool
	proxy     proxyFlags
}

func (p *program) runCommand() *cobra.Command {
	r := runFlags{registrationFlags: registrationFlags{metadata: keyValues{}}}
	cmd := &cobra.Command{
		Use:   "run SERVICE --port PORT [flags] -- COMMAND [ARGUMENT...]",
		Short: "Run a program and keep it registered",
		Long: `Run a program, and keep it registered while it can answer.

The instance is registered when its port accepts TCP connections, and is unhealthy while the port refuses them. For a program
without a TCP port, use --watch-port=false. The program runs even if no node can be reached, or if a newer process takes the
instance over.

Signals are forwarded to the program. Before SIGTERM and SIGINT, the instance is deregistered, and clients get the time of
--drain to notice that. The exit status is that of the program, or 128 plus the number of the signal that has ended it.
As the first process of a container, the command also reaps orphaned processes.

With --proxy, the program can call other services by name, such as http://payments/charge. The command then also runs a proxy
until the program exits, and sets http_proxy and HTTP_PROXY for the program. See 'muster proxy --help'.`,
		Example: `  muster run web --port 8000 -- python3 -m http.server 8000
  muster run payments --port 8080 --ttl 5s --tag v2 -- ./payments --listen :8080
  muster run shop --port 8000 --proxy --proxy-tcp 5432=postgres -- node shop.js`,
		Args: func(cmd *cobra.Command, args []string) error {
			dash := cmd.ArgsLenAtDash()
			if dash < 0 || dash == len(args) {
				return usagef("the program is missing: write it after --, for example: %s", usageLine(cmd))
			}
			return exactArgs("SERVICE")(cmd, args[:dash])
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			instance, err := r.build(args[0])
			if err != nil {
				return err
			}
			if err := r.checkProxyFlags(cmd.Flags()); err != nil {
				return err
			}
			if !p.connection.curl {
				return p.runRegistered(cmd.Context(), &r, instance, args[1:])
			}
			if err := p.setAddress(cmd.Context(), &instance); err != nil {
				return err
			}
			return send(cmd.Context(), p, apiclient.Register(instance), showRegistration)
		},
	}
	r.addTo(cmd.Flags())
	r.ttl = client.DefaultTTL
	cmd.Flags().Lookup("ttl").DefValue = client.DefaultTTL.String()
	cmd.Flags().Lookup("ttl").Usage = "lease: the instance becomes unhealthy without a heartbeat for this long"
	cmd.Flags().Lookup("address").Usage = "IP address or host name for clients " +
		"(default the one from which this machine reaches the nodes)"
	cmd.Flags().BoolVar(&r.watchPort, "watch-port", true, "list the instance only while its port accepts TCP connections")
	cmd.Flags().DurationVar(&r.drain, "drain", defaultRunDrain, "longest time that SIGTERM and SIGINT wait for the deregistration")
	cmd.Flags().BoolVar(&r.withProxy, "proxy", false, "run a proxy through which the program calls other services")
	r.proxy.addTo(cmd.Flags(), "proxy-", "127.0.0.1:0")
	return cmd
}

// checkProxyFlags refuses flags of the proxy on a command line that starts none.
func (r *runFlags) checkProxyFlags(flags *pflag.FlagSet) (err error) {
	flags.Visit(func(f *pflag.Flag) {
		if !r.withProxy && strings.HasPrefix(f.Name, r.proxy.prefix) {
			err = usagef("--%s needs --proxy", f.Name)
		}
	})
	return err
}

// build returns the instance. It has no address if the flag is missing, because the default may need an answer of a node.
func (r *runFlags) build(service string) (registry.Instance, error) {
	if r.drain <= 0 || r.drain > api.MaxDrain {
		return registry.Instance{}, usagef("--drain must be more than 0s and at most %s, not %s", api.MaxDrain, r.drain)
	}
	flags := r.registrationFlags
	flags.instance.Address = cmp.Or(r.instance.Address, "localhost") // only to validate the other flags
	instance, err := flags.build(service)
	if err != nil {
		return instance, err
	}
	normalized := instance.Normalize()
	instance.Address = r.instance.Address
	return instance, normalized.Validate()
}

// setAddress sets the default address of an instance that has none.
func (p *program) setAddress(ctx context.Context, instance *registry.Instance) error {
	if instance.Address != "" {
		return nil
	}
	sdk, err := p.connection.sdkClient(client.Config{})
	if err != nil {
		return err
	}
	defer func() { _ = sdk.Close() }()
	if instance.Address, err = sdk.LocalAddress(ctx); err != nil {
		return usagef("--address is missing, and its default can't be determined: %w", err)
	}
	return nil
}

// runRegistered runs a program and keeps it registered until it exits or is told to stop.
func (p *program) runRegistered(ctx context.Context, flags *runFlags, instance registry.Instance, command []string) error {
	program := exec.CommandContext(context.WithoutCancel(ctx), command[0], command[1:]...) //nolint:gosec // the user's command
	program.Stdin, program.Stdout, program.Stderr = os.Stdin, p.stdout, p.stderr
	p.detachOutput(reportLostLines) // The program itself writes directly to the terminal or pipe.

	log := tracing.WithTraceID(slog.New(slog.NewTextHandler(p.stderr, &slog.HandlerOptions{Level: slog.LevelWarn})))
	tracers, stopTracing := flags.startTracing(ctx, instance.Service, log)
	defer stopTracing()
	sdk, err := p.connection.sdkClient(client.Config{Caller: instance.Service, CacheFile: flags.proxy.cacheFile, TracerProvider: tracers})
	if err != nil {
		return err
	}
	defer func() { _ = sdk.Close() }()
	if flags.withProxy {
		address, stop, err := flags.proxy.start(ctx, proxy.Config{Client: sdk, Tracers: tracers, Logger: log})
		if err != nil {
			return err
		}
		defer stop(runProxyStop)
		program.Env = append(os.Environ(), proxyVariables(address)...)
	}
	child, err := startChild(program)
	if err != nil {
		return err
	}
	ctx = context.WithoutCancel(ctx) // The program decides what happens after a signal.

	serving, cancel := context.WithCancel(ctx)
	defer cancel()
	result := make(chan *client.Registration, 1)
	go func() { result <- p.keepListed(serving, sdk, instance, flags.watchPort) }()
	stopServing := sync.OnceValue(func() *client.Registration {
		cancel()
		return <-result
	})
	childErr := child.wait(ctx, sync.OnceFunc(func() {
		if r := stopServing(); r != nil {
			draining, cancel := context.WithTimeout(ctx, flags.drain)
			defer cancel()
			if err := r.Drain(draining); !errors.Is(err, registry.ErrSuperseded) {
				p.warn(err)
			}
		}
	}))
	if r := stopServing(); r != nil {
		p.warn(r.Close(ctx))
	}
	return childErr
}

// startTracing returns nil unless there is a proxy and the environment asks for traces. The variables are also those of the program,
// so a value that only the program understands is no error.
func (r *runFlags) startTracing(ctx context.Context, service string, log *slog.Logger) (_ trace.TracerProvider, stop func()) {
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

// proxyVariables returns the variables that send a program to its proxy. Some programs read only one of the two.
func proxyVariables(listening *net.TCPAddr) []string {
	address := *listening
	if address.IP.IsUnspecified() {
		address.IP = net.IPv4(127, 0, 0, 1)
	}
	return []string{"http_proxy=http://" + address.String(), "HTTP_PROXY=http://" + address.String()}
}

// warn prints an error that does not end the command, unless it is nil.
func (p *program) warn(err error) {
	if err != nil {
		fmt.Fprintf(p.stderr, "muster: %s\n", errorMessage(err))
	}
}

// keepListed registers an instance as soon as it can answer, and reports its problems until ctx ends. It returns the
// registration, or nil if there is none.
func (p *program) keepListed(
	ctx context.Context, sdk *client.Client, instance registry.Instance, watchPort bool,
) *client.Registration {
	if !p.retry(ctx, time.Second, 0, func() error { return p.setAddress(ctx, &instance) }) {
		return nil
	}
	if watchPort && !p.retry(ctx, startInterval, slowStart, func() error { return tryPort(ctx, &instance) }) {
		return nil
	}
	r, err := p.keepRegistered(ctx, sdk, instance)
	if err != nil {
		p.warn(err)
		return nil
	}
	if watchPort {
		stop := concurrent.Start(ctx, func(ctx context.Context) { reportPort(ctx, r.Registration, &instance) })
		defer stop()
	}
	r.reportProblems(ctx, true)
	return r.Registration
}

// retry repeats a step before the registration until it succeeds. It prints the first error after the quiet time, and returns
// false if ctx ends.
func (p *program) retry(ctx context.Context, interval, quiet time.Duration, step func() error) bool {
	start, printed := time.Now(), false
	for err := step(); err != nil; err = step() {
		if !printed && ctx.Err() == nil && time.Since(start) >= quiet {
			fmt.Fprintf(p.stderr, "muster: not registered yet, retrying: %s\n", err)
			printed = true
		}
		if !concurrent.Sleep(ctx, interval) {
			return false
		}
	}
	return true
}

// reportPort reports when the port of an instance is closed or opened again, until ctx ends. A timeout changes nothing: it
// would take all instances of an overloaded service out of discovery.
func reportPort(ctx context.Context, r *client.Registration, instance *registry.Instance) {
	const closed = "the port refuses connections"
	for open, reported := true, false; concurrent.Sleep(ctx, portInterval); {
		if !reported && r.Instance().Reported.Output == closed {
			open = false // An earlier process has reported it, and has ended without a deregistration.
		}
		// The client repeats a report that has failed.
		switch err := tryPort(ctx, instance); {
		case open && errors.Is(err, syscall.ECONNREFUSED):
			open, reported = false, true
			_ = r.Report(ctx, registry.Unhealthy, closed)
		case !open && err == nil:
			open, reported = true, true
			_ = r.Report(ctx, registry.Healthy, "")
		}
	}
}

// tryPort opens and closes a connection to an instance. If its address does not belong to this machine, the same port of
// localhost counts too: a machine behind NAT may be unable to reach its own public address.
func tryPort(ctx context.Context, instance *registry.Instance) error {
	connect := func(host string) error {
		dialer := net.Dialer{Timeout: portInterval}
		conn, err := dialer.DialContext(ctx, "tcp", net.JoinHostPort(host, strconv.Itoa(instance.Port)))
		if err != nil {
			return err
		}
		return conn.Close()
	}
	if isLocal(ctx, instance.Address) {
		return connect(instance.Address)
	}
	err := connect("localhost")
	if err != nil && connect(instance.Address) == nil {
		return nil
	}
	return err
}

// isLocal reports whether a program on this machine can listen at a host.
func isLocal(ctx context.Context, host string) bool {
	socket, err := new(net.ListenConfig).ListenPacket(ctx, "udp", net.JoinHostPort(host, "0"))
	return err == nil && socket.Close() == nil
}
