package registration

import (
	"net/netip"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/cmd/muster/cli"
	"github.com/musterhq/muster/cmd/muster/ports"
	"github.com/musterhq/muster/cmd/muster/sidecar"
	"github.com/musterhq/muster/proxy"
)

// defaultRunDrain leaves the process most of the 10 s that container runtimes allow for a stop.
const defaultRunDrain = 3 * time.Second

type runFlags struct {
	registrationFlags
	watchPort     bool
	drain         time.Duration
	shutdownDelay time.Duration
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
	r := runFlags{registrationFlags: registrationFlags{metadata: cli.KeyValues{}}}
	cmd := &cobra.Command{
		Use:   "run SERVICE [flags] [-- COMMAND [ARGUMENT...]]",
		Short: "Run an application and keep it registered",
		Long: `Run an application, and keep it registered while it can respond. Without --port, nothing is registered:
that is for workers and jobs, which only call. Without COMMAND, it registers an application that already runs.

The instance is registered when its port accepts TCP connections, and is unhealthy while the port refuses them. For an
application without a TCP port, use --watch-port=false. If the instance is registered already and works, it is taken
over only when COMMAND itself listens. The application runs even if no node can be reached.

The start is complete when the instance is healthy, or when the port is open and the registry is down. With automatic
rollouts, an instance of a new version is also held until its verdict, so a deploy stops at a bad version; see
'muster rollout enable --help'. Under systemd with Type=notify, 'systemctl restart' waits for this. For other
supervisors, --ready-addr responds with 503 until then, and with 200 afterwards while the port is open. Use it only
for an HTTP readiness probe: a TCP probe always passes, and a liveness probe would kill the canary.

Signals are passed on to the process. Before SIGTERM and SIGINT, the instance is deregistered, and clients get the
time of --drain to confirm that. For callers that can't, such as Traefik and DNS, add --shutdown-delay. If the process
has a --port and ends without such a signal, 'muster why' shows how. On Linux, the process never outlives this command.

The command ends as the process did: with the same exit status, or by the same signal. The status is 127 if COMMAND is
not found, and 126 if it can't be executed. As the first process of a container, the command also reaps orphaned
processes. There it can't end by a signal, and exits with 128 plus the number of the signal.

With --proxy, the application can call other services by name, such as http://payments/charge. The command then also
runs a proxy until the process exits, and sets http_proxy and HTTP_PROXY for the process. It adds localhost to
no_proxy and NO_PROXY. For Java and Node.js, it extends JAVA_TOOL_OPTIONS, and sets NODE_USE_ENV_PROXY unless
https_proxy is set. See 'muster proxy --help'.

With --identity, the command gets a certificate for the service, and the proxy calls with mutual TLS. If the cluster
refuses the certificate, the application does not start. With --identity-dir, it starts when the files are there. If it
accepts mutual TLS with these files, say so with --mtls. On Linux, only root and the user of COMMAND can connect
to a proxy with an identity.

With --forward, the command itself listens at --port. It accepts only mutual TLS there, follows 'muster enforce', and
passes each connection on to the application. On Linux, these connections come from the network address of this
machine, because many applications trust 127.0.0.1. The application is probed only until its port opens, and after it
has refused a connection. On Linux, the start fails if the application also listens on the network, unless
--allow-plain admits everybody anyway.

With the port 0, several versions can run on one machine with the same flags. For --port and --forward, the command
then chooses a free port from 20000 to 29999, and the application must listen at the one in the variable PORT. For
--proxy-tcp 0=postgres, it must connect to 127.0.0.1 at the port in POSTGRES_PORT. On Linux, a version gets the same
port for clients after a restart, if that port is free.`,
		Example: `  muster run web --port 8000 -- python3 -m http.server 8000
  muster run payments --port 8080 --ttl 5s --tag v2 -- ./payments --listen :8080
  muster run shop --port 8000 --proxy-tcp 5432=postgres -- node shop.js
  muster run shop --port 8000 --forward 127.0.0.1:8001 --proxy -- node shop.js
  muster run shop --port 0 --forward 127.0.0.1:0 --proxy-tcp 0=postgres --meta version=2.4 -- node shop.js
  muster run shop --identity --proxy-tcp 5432=postgres -- ./migrate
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
		return cli.Usagef("the command is missing: write it after --, for example: %s", cli.UsageLine(cmd))
	}
	return cli.ExactArgs("SERVICE")(cmd, args[:dash])
}

func (r *runFlags) addSettingsTo(settings *pflag.FlagSet) {
	r.registrationFlags.addTo(settings)
	r.ttl = client.DefaultTTL
	settings.Lookup("ttl").DefValue = client.DefaultTTL.String()
	settings.Lookup("ttl").Usage = "lease: the instance becomes unhealthy without a heartbeat for this long"
	settings.Lookup("deregister-after").Usage = "deregister the instance this long after its lease has expired " +
		"(default 72h)"
	settings.Lookup("port").Usage = "port for clients, or 0 for a free one; without it, nothing is registered"
	settings.Lookup("zone").Usage = "zone of the instance; the proxy prefers instances in this zone"
	settings.BoolVar(&r.watchPort, "watch-port", true,
		"probe the port, and list the instance only while it accepts TCP connections")
	settings.DurationVar(&r.drain, "drain", defaultRunDrain,
		"longest time that SIGTERM and SIGINT wait for the deregistration")
	settings.DurationVar(&r.shutdownDelay, "shutdown-delay", 0,
		"time between the drain and the signal, for callers that can't confirm a drain, such as Traefik and DNS")
	cli.AllowZero(settings, "shutdown-delay")
	settings.StringVar(&r.readyAddr, "ready-addr", "",
		"`address` for the HTTP readiness probe of Kubernetes, Nomad or Compose, such as :7390 (default none)")
	settings.BoolVar(&r.withProxy, "proxy", false,
		"run a proxy through which the application calls other services; --proxy-tcp implies it")
	r.proxy.ChosenPorts = map[string]int{}
	r.proxy.AddTo(settings, "proxy-", "127.0.0.1:0")
	settings.BoolVar(&r.withIdentity, "identity", false, "get a certificate for the service, for mutual TLS")
	settings.StringVar(&r.forward, "forward", "",
		"accept only mutual TLS at --port, for the application at this loopback `address`; implies --identity")
	settings.BoolVar(&r.allowPlain, "allow-plain", false,
		"for a migration: --forward also accepts callers without TLS, until 'muster enforce'")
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
		return cli.Usagef("--allow-plain needs --forward")
	case r.forward == "":
		return nil
	case !r.withIdentity:
		return cli.Usagef("--forward needs a certificate: remove --identity=false")
	case r.instance.Identity: // --mtls
		return cli.Usagef("use either --forward, or --mtls for an application that accepts mutual TLS itself")
	}
	r.instance.Identity = true
	// Only a check: what localhost means can depend on an address that is not known yet.
	_, err = parseForward(r.forward, r.instance.Address)
	return err
}

// checkWithoutPort refuses the flags which show that the user has forgotten --port.
func (r *runFlags) checkWithoutPort(flags *pflag.FlagSet) error {
	if len(r.command) == 0 {
		return cli.Usagef("there is nothing to do: write a command after --, " +
			"or give the --port of an application that already runs")
	}
	for _, name := range []string{"forward", "mtls", "check-http", "check-https", "check-tcp", "check-grpc"} {
		if flags.Changed(name) {
			return cli.Usagef("--%s needs --port", name)
		}
	}
	return nil
}

// registers reports whether there is an instance.
func (r *runFlags) registers() bool { return r.instance.Port != 0 }
