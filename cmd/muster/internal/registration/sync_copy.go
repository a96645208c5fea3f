package registration

import (
	"cmp"
	"context"
	"log/slog"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registrar/consul"
	"github.com/musterhq/muster/registrar/kubernetes"
	"github.com/musterhq/muster/registrar/remote"
	"github.com/musterhq/muster/registry"
)

const copyHelp = `
If the server at --from becomes unavailable, the copied instances remain discoverable. If the sync process itself
stops, they remain discoverable only until their leases expire, which takes up to 15 minutes.

For redundancy, you can run two identical sync processes side by side. Processes that read from different datacenters
or clusters must use different NAME arguments.`

func syncConsul(p *cli.Program) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "consul NAME",
		Short: "Sync services from Consul into Muster",
		Long: `Copy service instances and their health from Consul into Muster. The command never writes to Consul.
The Consul token requires service:read and node:read.

NAME is a name that you choose for the Consul datacenter. The copied instances are marked with the owner consul:NAME.

If an instance is also registered directly in Muster with the same address and port, that registration replaces the
one copied from Consul.
` + copyHelp,
		Example: `  muster sync consul dc1 --service '*' --dry-run
  muster sync consul dc1 --service web --service 'pay*' --from https://consul.internal:8501 \
      --from-token-file consul.token --from-ca-file consul-ca.crt
  muster sync consul dc1 --remove`,
	}
	return copyCommand(p, cmd, copySource{
		kind:         registrar.Consul,
		servicesHelp: "required",
		fromHelp:     "default " + localConsul,
		// CONSUL_HTTP_ADDR is not used as the default, because during a migration it is changed to
		// point at Muster.
		defaultFrom: func() remote.Config { return remote.Config{URL: localConsul} },
		open: func(c *remote.Client, owner *registrar.Owner, services auth.Patterns, _ *slog.Logger) remote.Registry {
			return &consul.Datacenter{Client: c, Owner: owner.Name, Services: services, Registered: owner.Instances}
		},
	})
}

const localConsul = "http://127.0.0.1:8500"

func syncKubernetes(p *cli.Program) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "kubernetes NAME",
		Short: "Sync the Pods behind labeled Kubernetes Services into Muster",
		Long: `Register the Pods behind Kubernetes Services as instances in Muster. The command syncs every Service
that has a muster.service label, in all namespaces. It reads these labels:

  muster.service      name of the service in Muster
  muster.port         Service port name or Pod port number; required if the Service has multiple ports
  muster.meta.KEY     metadata, such as muster.meta.version

NAME is a name that you choose for the Kubernetes cluster. The copied instances are marked with the owner
kubernetes:NAME.

A Pod is registered when it first becomes ready, marked unhealthy while it is not ready, and deregistered when it
starts terminating.

The Kubernetes token must be able to list and watch endpointslices, and to list services. When running in a Pod, the
command uses the Pod's service account. It does not read kubeconfig files.
` + copyHelp,
		Example: `  muster sync kubernetes prod
  kubectl label service payments muster.service=payments muster.meta.version=2.4
  muster sync kubernetes prod --from https://k8s.internal:6443 --from-token-file k8s.token --from-ca-file k8s-ca.crt`,
	}
	return copyCommand(p, cmd, copySource{
		kind:            registrar.Kubernetes,
		servicesHelp:    "default all Services that have a muster.service label",
		fromHelp:        "required when not running in a Pod",
		defaultServices: auth.Patterns{auth.AllServices},
		defaultFrom:     func() remote.Config { return kubernetes.InPod(p.Getenv) },
		open: func(c *remote.Client, owner *registrar.Owner, services auth.Patterns, log *slog.Logger) remote.Registry {
			return &kubernetes.Cluster{
				Client: c, Owner: owner.Name, Services: services, Log: log, Registered: owner.Instances,
			}
		},
	})
}

// copySource is what differs between the commands that copy from another registry.
type copySource struct {
	kind                   registrar.RegistryKind
	servicesHelp, fromHelp string               // describe the defaults of --service and --from
	defaultServices        auth.Patterns        // nil if --service is required
	defaultFrom            func() remote.Config // the zero value if --from is required
	open                   func(*remote.Client, *registrar.Owner, auth.Patterns, *slog.Logger) remote.Registry
}

type copyFlags struct {
	syncFlags
	from remote.Config
}

// copyCommand gives cmd its argument, its flags and its function.
func copyCommand(p *cli.Program, cmd *cobra.Command, source copySource) *cobra.Command {
	var f copyFlags
	cmd.Args = cli.ExactArgs("NAME")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return f.run(cmd.Context(), p, source, args[0])
	}
	cmd.Flags().SortFlags = false
	cli.AddSettings(cmd.Flags(), func(settings *pflag.FlagSet) {
		f.addServiceFlag(settings, source.servicesHelp)
		settings.StringVar(&f.from.URL, "from", "", "`URL` to copy instances from ("+source.fromHelp+")")
		addSourceFileFlags(settings, &f.from.TokenFile, &f.from.CAFile)
	})
	f.addTo(cmd.Flags())
	return cmd
}

func (f *syncFlags) addServiceFlag(settings *pflag.FlagSet, note string) {
	settings.StringSliceVar((*[]string)(&f.services), "service", nil,
		"`name` of a service to copy, a prefix such as 'pay*', or '*'; can be repeated ("+note+")")
}

func addSourceFileFlags(settings *pflag.FlagSet, tokenFile, caFile *string) {
	settings.StringVar(tokenFile, "from-token-file", "", "`file` containing the token for the server at --from")
	settings.StringVar(caFile, "from-ca-file", "", "`file` containing the CA certificate of the server at --from")
}

func (f *copyFlags) run(ctx context.Context, p *cli.Program, source copySource, name string) error {
	if !registry.ValidName(name) {
		return cli.InvalidName("NAME", name)
	}
	owner := source.kind.Owner(name)
	if err := f.services.Validate("--service"); err != nil {
		return cli.UsageError(err)
	}
	if f.remove {
		return f.syncOnce(ctx, p, owner, nil)
	}

	if len(f.services) == 0 {
		f.services = source.defaultServices
	}
	if len(f.services) == 0 {
		return cli.Usagef("--service is required: name the services to copy, or use --service '*' for all")
	}
	client, err := f.sourceClient(source)
	if err != nil {
		return err
	}
	defer client.Close()
	open := func(nodes *apiclient.Client, log *slog.Logger) remote.Registry {
		return source.open(client, &registrar.Owner{Name: owner, Client: nodes}, f.services, log)
	}

	if f.dryRun {
		nodes, err := p.Connection.Client()
		if err != nil {
			return err
		}
		from := open(nodes, f.log.NewLogger(p.Stderr))
		return f.syncOnce(ctx, p, owner, from.List)
	}
	return f.syncUntilSignal(ctx, p, func(ctx context.Context, s runningSync) error {
		return s.follow(ctx, owner, remote.Follow(open(s.client, s.log), s.log))
	})
}

func (f *copyFlags) sourceClient(source copySource) (*remote.Client, error) {
	from := f.from
	// The default token and CA apply only to the default URL, so that the token is never sent to
	// another server.
	if from.URL == "" {
		defaults := source.defaultFrom()
		from.URL = defaults.URL
		from.TokenFile = cmp.Or(from.TokenFile, defaults.TokenFile)
		from.CAFile = cmp.Or(from.CAFile, defaults.CAFile)
	}
	if from.URL == "" {
		return nil, cli.Usagef("--from is %s; also set --from-token-file and --from-ca-file", source.fromHelp)
	}
	client, err := remote.NewClient(from)
	if err != nil {
		return nil, cli.UsageError(err)
	}
	return client, nil
}
