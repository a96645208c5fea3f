package registration

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/registry/sitecopy"
	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registrar/cluster"
)

func syncCluster(p *cli.Program) *cobra.Command {
	var f clusterFlags
	cmd := &cobra.Command{
		Use:   "cluster NAME",
		Short: "Import services from another site, to call them or fail over to them",
		Long: `Make services at another site available to local callers. Whenever a service has no healthy local
instance, this command copies the service's remote instances into the local Muster cluster. Callers then connect to
those instances directly.

A service that runs at both sites fails over automatically, and fails back when a local instance recovers. A service
that runs only at the remote site is always served from there. Use --dry-run to see which services can fail over.

NAME is a name that you choose for the remote site. The copied instances are marked with the owner cluster:NAME.

Run one sync process at each site that needs the other site's services. The local token requires write permission on
the services, and the remote token requires read permission.

If the remote cluster cannot be read, the sync process keeps using the last list of instances it received. Stopping the
process does not deregister the copied instances, but their leases expire after 15 minutes.`,
		Example: `  muster sync cluster west --service payments --service 'search*' \
      --from west1:7300,west2:7300,west3:7300 --from-token-file west.token --from-ca-file west-ca.crt
  muster sync cluster west --remove`,
		Args: cli.ExactArgs("NAME"),
		RunE: func(cmd *cobra.Command, args []string) error { return f.run(cmd.Context(), p, args[0]) },
	}
	cmd.Flags().SortFlags = false
	cli.AddSettings(cmd.Flags(), func(settings *pflag.FlagSet) {
		f.addServiceFlag(settings, "required")
		settings.StringSliceVar(&f.from, "from", nil,
			"`addresses` of the remote site's nodes; uses HTTPS if --from-ca-file is set (required)")
		addSourceFileFlags(settings, &f.credentials.TokenFile, &f.credentials.CAFile)
	})
	f.addTo(cmd.Flags())
	return cmd
}

type clusterFlags struct {
	syncFlags
	from        []string
	credentials apiclient.Credentials // for the other site
}

func (f *clusterFlags) run(ctx context.Context, p *cli.Program, site string) error {
	if !sitecopy.ValidSite(site) {
		return cli.Usagef("invalid site name %q: must be 1 to 63 characters from A-Z a-z 0-9 . _ -, "+
			"starting with a letter or a digit", site)
	}
	if err := f.services.Validate("--service"); err != nil {
		return cli.UsageError(err)
	}
	owner := registrar.Cluster.Owner(site)
	if f.remove {
		return f.syncOnce(ctx, p, owner, nil)
	}

	if len(f.services) == 0 {
		return cli.Usagef("--service is required: specify which services to copy from %s", site)
	}
	if len(f.from) == 0 {
		return cli.Usagef("--from is required: specify the addresses of the nodes in %s", site)
	}
	if f.dryRun {
		return f.syncOnce(ctx, p, owner, func(ctx context.Context) ([]registrar.Entry, error) {
			return f.listOnce(ctx, p, site)
		})
	}
	return f.syncUntilSignal(ctx, p, func(ctx context.Context, s runningSync) error {
		source, err := f.newSource(site, s.client, s.log)
		if err != nil {
			return err
		}
		defer source.Remote.Close()
		defer concurrent.Start(ctx, func(ctx context.Context) { apiclient.KeepEndpointsFresh(ctx, source.Remote) })()
		return s.follow(ctx, owner, source.Follow(s.log))
	})
}

// newSource does not connect yet. The caller must close the client for the other site. log may be
// nil.
func (f *clusterFlags) newSource(site string, local *apiclient.Client, log *slog.Logger) (*cluster.Source, error) {
	source := &cluster.Source{Local: local, Owner: registrar.Cluster.Owner(site), Services: f.services}
	for _, address := range f.from {
		parsed, err := apiclient.ParseAddress(address)
		if err != nil {
			return nil, cli.Usagef("--from: %w", err)
		}
		source.RemoteHosts = append(source.RemoteHosts, parsed.Hostname())
	}

	f.credentials.TokenSetting = "--from-token-file"
	f.credentials.CASetting = "--from-ca-file"
	var err error
	options := apiclient.Options{Addresses: f.from, Credentials: f.credentials, ShuffleNodes: true, Logger: log}
	if source.Remote, err = apiclient.NewWith(options); err != nil {
		return nil, cli.Usagef("remote cluster: %w; "+
			"a cluster with TLS enabled requires both --from-token-file and --from-ca-file", err)
	}
	return source, nil
}

// listOnce returns the entries for a dry run, and adds a hint for each service.
func (f *clusterFlags) listOnce(ctx context.Context, p *cli.Program, site string) ([]registrar.Entry, error) {
	local, err := p.Connection.Client()
	if err != nil {
		return nil, err
	}
	source, err := f.newSource(site, local, nil)
	if err != nil {
		return nil, err
	}
	defer source.Remote.Close()

	ctx, cancel := context.WithTimeout(ctx, p.Connection.Timeout)
	defer cancel()
	entries, statuses, err := source.List(ctx)
	if err != nil {
		// The usual message for the cause would leave out which of the clusters has failed.
		return nil, cli.WithStatus(cli.ExitStatus(err), errors.New(strings.TrimSpace(err.Error())))
	}
	for _, s := range statuses {
		p.Hintf("%s", describeStatus(s, site))
	}
	return entries, nil
}

func describeStatus(s cluster.Status, site string) string {
	remote := fmt.Sprintf("%s in %s", cli.CountOf(s.Remote, "instance"), site)
	switch s.State {
	case cluster.CanFailOver:
		return fmt.Sprintf("%s has healthy local instances and can fail over to %s", s.Service, remote)
	case cluster.NoFallback:
		return fmt.Sprintf("%s has healthy local instances but cannot fail over: no instances are available in %s",
			s.Service, site)
	case cluster.Refused:
		return fmt.Sprintf("%s cannot fail over: none of its instances in %s can be registered in this cluster",
			s.Service, site)
	case cluster.Copied:
		return fmt.Sprintf("%s has no healthy local instances; its traffic goes to %s", s.Service, remote)
	case cluster.Down:
		return fmt.Sprintf("%s has no healthy instances locally or in %s; check the service name", s.Service, site)
	default:
		return fmt.Sprintf("failover status of %s is unknown: failed to read its instances from %s",
			s.Service, site)
	}
}
