package registration

import (
	"net/netip"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/cmd/muster/internal/ports"
	"github.com/musterhq/muster/cmd/muster/internal/sidecar"
	"github.com/musterhq/muster/internal/client/lifecycle"
	"github.com/musterhq/muster/proxy"
	"github.com/musterhq/muster/registrar/process"
)

// runFlags holds the flags and arguments of 'muster run', and the ports and the forwarder that the
// command sets up from them.
type runFlags struct {
	registrationFlags
	watchPort     bool
	drain         time.Duration
	shutdownDelay time.Duration
	stopSignal    process.StopSignal
	readyAddr     string
	withProxy     bool
	proxy         sidecar.ProxyFlags

	withIdentity bool
	identity     sidecar.IdentityFlags
	forward      string
	allowPlain   bool

	service string
	command []string // empty for an application that already runs

	// The method chooseFreePorts sets these.
	portForChild int // 0 if the child has a port of its own
	reservations []func()

	// The method startForwarder sets these.
	application netip.AddrPort
	forwarder   *proxy.Forwarder
}

// Run returns the command 'muster run'.
func Run(p *cli.Program) *cobra.Command {
	r := runFlags{metadata: cli.KeyValues{}}
	cmd := &cobra.Command{
		Use:   "run SERVICE [flags] [-- COMMAND [ARGUMENT...]]",
		Short: "Run an application and keep it registered",
		Long: `Run an application and keep it in discovery while its port accepts connections. The application runs
even if no node is reachable. Omit COMMAND for an application that is already running, and omit --port for a worker or
job that only makes calls.

Startup is complete when the instance is healthy and no rollout holds its version. That is reported to systemd with
Type=notify, and to other supervisors at --ready-addr. Signals are forwarded, but before SIGTERM, SIGINT and SIGQUIT,
the instance is deregistered and its callers get time to notice. The exit status is that of the application.

With --proxy, the application can call other services by name, as in http://payments/charge. With --forward, it accepts
mTLS without a change to its code. The manual has the details, in docs/reference/run.md.`,
		Example: `  muster run web --port 8000 -- python3 -m http.server 8000
  muster run shop --port 8000 --proxy-tcp 5432=postgres -- node shop.js
  muster run shop --port 0 --forward 127.0.0.1:0 --proxy --meta version=2.4 -- node shop.js
  muster run postgres --port 15432 --forward 127.0.0.1:5432`,
		Args: checkRunArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			r.service = args[0]
			r.command = args[1:]
			defer r.releasePorts()
			if err := r.chooseFreePorts(cmd.Context(), cmd.Flags()); err != nil {
				return err
			}
			if err := r.complete(cmd.Flags()); err != nil {
				return err
			}
			return r.run(cmd.Context(), p)
		},
	}
	cli.AddSettings(cmd.Flags(), r.addSettingsTo)
	return ports.WithPprof(cmd, &r.proxy.AllowedHosts)
}

func checkRunArgs(cmd *cobra.Command, args []string) error {
	dash := cmd.ArgsLenAtDash()
	if dash < 0 && len(args) <= 1 {
		return cli.ExactArgs("SERVICE")(cmd, args)
	}
	// An empty command usually comes from a variable that a script has not set.
	hasWordsAfterDash := dash >= 0 && dash < len(args)
	if !hasWordsAfterDash || args[dash] == "" {
		return cli.Usagef("missing command: specify it after --, as in: %s", cli.UsageLine(cmd))
	}
	return cli.ExactArgs("SERVICE")(cmd, args[:dash])
}

func (r *runFlags) addSettingsTo(settings *pflag.FlagSet) {
	r.registrationFlags.addTo(settings)
	r.ttl = client.DefaultTTL
	settings.Lookup("ttl").DefValue = client.DefaultTTL.String()
	settings.Lookup("ttl").Usage = "time without a heartbeat until the instance is unhealthy"
	settings.Lookup("deregister-after").Usage = "deregister the instance this long after its lease expires " +
		"(default 72h)"
	settings.Lookup("port").Usage = "port that clients connect to; 0 picks a free port, and passes it in $PORT"
	settings.Lookup("zone").Usage = "zone that the instance runs in; the proxy prefers instances in this zone"
	settings.BoolVar(&r.watchPort, "watch-port", true,
		"stay in discovery only while the port accepts TCP connections")
	settings.DurationVar(&r.drain, "drain", lifecycle.DefaultDrain,
		"time limit for the deregistration before a stop signal")
	settings.DurationVar(&r.shutdownDelay, "shutdown-delay", 0,
		"extra delay before a stop signal, for callers such as Traefik and DNS clients")
	cli.AllowZero(settings, "shutdown-delay")
	settings.Var(&r.stopSignal, "stop-signal",
		"another signal that needs a drain before it is forwarded, such as SIGWINCH")
	settings.StringVar(&r.readyAddr, "ready-addr", "",
		"listen `address` for HTTP readiness probes, such as :7390 (default none)")
	settings.BoolVar(&r.withProxy, "proxy", false,
		"run a proxy for the application's calls; implied by --proxy-tcp")
	r.proxy.ChosenPorts = map[string]int{}
	r.proxy.AddTo(settings, "proxy-", "127.0.0.1:0")
	settings.BoolVar(&r.withIdentity, "identity", false, "obtain an mTLS certificate for the service")
	settings.StringVar(&r.forward, "forward", "",
		"terminate mTLS on --port for this loopback `address`; implies --identity")
	settings.BoolVar(&r.allowPlain, "allow-plain", false,
		"with --forward, also accept plaintext until access rules are enforced")
	r.identity.AddTo(settings)
}

// checkProxyFlags refuses flags of the proxy on a command line that starts none.
func (r *runFlags) checkProxyFlags(flags *pflag.FlagSet) (err error) {
	flags.Visit(func(f *pflag.Flag) {
		// The forwarder also uses the cache file, to keep the access rules.
		isForForwarder := r.forward != "" && f.Name == "proxy-cache-file"
		needsProxy := strings.HasPrefix(f.Name, r.proxy.Prefix) && !isForForwarder
		if needsProxy && !r.withProxy {
			err = cli.Usagef("--%s requires --proxy", f.Name)
		}
	})
	return err
}

// complete checks the flags, and sets what they imply.
func (r *runFlags) complete(flags *pflag.FlagSet) (err error) {
	r.proxy.Zone = r.instance.Zone
	if !flags.Changed("proxy") {
		r.withProxy = len(r.proxy.TCP) > 0
	}
	if !flags.Changed("identity") {
		r.withIdentity = r.forward != ""
	}
	if r.withIdentity {
		r.identity.Name = r.service
	}

	if err := validateDrain(r.drain); err != nil {
		return err
	}
	if r.shutdownDelay < 0 {
		return cli.Usagef("--shutdown-delay must not be negative")
	}
	if r.stopSignal != 0 && len(r.command) == 0 {
		return cli.Usagef("--stop-signal requires a command after --")
	}
	if err := r.checkProxyFlags(flags); err != nil {
		return err
	}
	if err := r.completeForward(); err != nil {
		return err
	}
	if !flags.Changed("port") {
		return r.checkWithoutPort(flags)
	}
	r.instance, err = r.build(r.service)
	return err
}

func (r *runFlags) completeForward() (err error) {
	switch {
	case r.forward == "" && r.allowPlain:
		return cli.Usagef("--allow-plain requires --forward")
	case r.forward == "":
		return nil
	case !r.withIdentity:
		return cli.Usagef("--forward cannot be used with --identity=false, " +
			"because terminating mTLS requires a certificate")
	case r.instance.Identity: // --mtls
		return cli.Usagef("--forward and --mtls are mutually exclusive; " +
			"use --mtls only if the application terminates mTLS itself")
	}
	r.instance.Identity = true
	// This only validates the flag. startForwarder parses it again, because the meaning of
	// localhost depends on the address of the instance, which may not be known yet.
	_, err = parseForward(r.forward, r.instance.Address)
	return err
}

// checkWithoutPort refuses the flags which show that the user has forgotten --port.
func (r *runFlags) checkWithoutPort(flags *pflag.FlagSet) error {
	if len(r.command) == 0 {
		return cli.Usagef("nothing to do: specify a command after --, " +
			"or use --port to register an application that is already running")
	}
	for _, name := range []string{"forward", "mtls", "check-http", "check-https", "check-tcp", "check-grpc"} {
		if flags.Changed(name) {
			return cli.Usagef("--%s requires --port", name)
		}
	}
	return nil
}

// registers reports whether the application is registered, which requires --port.
func (r *runFlags) registers() bool { return r.instance.Port != 0 }
