package registration

import (
	"cmp"
	"context"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/internal/client/lifecycle"
	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registrar/docker"
	"github.com/musterhq/muster/registry"
)

type dockerFlags struct {
	syncFlags
	address, hostName string
}

func syncDocker(p *cli.Program) *cobra.Command {
	var f dockerFlags
	cmd := &cobra.Command{
		Use:   "docker",
		Short: "Sync labeled Docker or Podman containers into Muster",
		Long: `Register every container that has a muster.service label, and keep the registrations up to date. The
command reads these labels:

  muster.service      name of the service
  muster.port         port inside the container; required unless the container exposes or publishes exactly one
  muster.network      register the container's address in this network instead of the published port
  muster.tags         comma-separated tags
  muster.meta.KEY     metadata, such as muster.meta.version
  muster.zone, muster.weight, muster.check-http   same as the corresponding 'muster register' flags

A container is registered when it first becomes healthy. Health is taken from its HEALTHCHECK; a container without
one is healthy as long as it is running.

Run one sync process on each host. To select the container engine, set DOCKER_HOST, for example to
unix:///run/podman/podman.sock.

The sync process exits with an error if requests to the engine keep failing for two minutes, so run it under a
supervisor that restarts it. Restarts are safe: stopping the process does not deregister the instances, and their
leases last 30 seconds.`,
		Example: `  muster sync docker
  docker run -p 8080 -l muster.service=payments -l muster.meta.version=2.4 payments
  muster sync docker --dry-run`,
		Args: cli.ExactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			// Validating an instance checks --address.
			example := registry.Instance{Service: "example", Address: cmp.Or(f.address, "localhost"), Port: 1}
			example = example.Normalize()
			if err := example.Validate(); err != nil {
				return cli.Usagef("--%w", err)
			}
			engine, err := docker.FromEnvironment()
			if err != nil {
				return cli.UsageError(err)
			}
			defer engine.Close()
			engine.Name = f.hostName
			supervisor := f.newSupervisor(p, engine)
			if f.runsOnce() {
				return f.syncDockerOnce(cmd.Context(), p, supervisor)
			}
			return supervisor.Run(cmd.Context())
		},
	}
	cmd.Flags().SortFlags = false
	cli.AddSettings(cmd.Flags(), f.addSettingsTo)
	f.addTo(cmd.Flags())
	return cmd
}

func (f *dockerFlags) addSettingsTo(settings *pflag.FlagSet) {
	settings.StringVar(&f.address, "address", "",
		"address that callers use to reach this host (defaults to the local address used to reach the cluster)")
	settings.StringVar(&f.hostName, "host-name", "",
		"host name to record as the owner of the registered instances; if a host runs several container engines, "+
			"give each one a different name (defaults to the host name that the engine reports)")
}

func (f *dockerFlags) newSupervisor(p *cli.Program, engine *docker.Engine) *docker.Supervisor {
	return &docker.Supervisor{
		Engine:  engine,
		Address: f.address,
		LocalAddress: func(ctx context.Context) (address string, err error) {
			err = setAddress(ctx, p, &address)
			return address, err
		},
		Connect: func(ctx context.Context, run func(context.Context, docker.Connection) error) error {
			return f.syncUntilSignal(ctx, p, func(ctx context.Context, s runningSync) error {
				return run(ctx, dockerConnection(p, s))
			})
		},
		Leave: func(ctx context.Context, owner string) error {
			p.Connection.Close()
			return deregisterAll(ctx, p, owner)
		},
	}
}

func dockerConnection(p *cli.Program, s runningSync) docker.Connection {
	follow := func(ctx context.Context, owner string, newSource func(lifecycle.AddressWatch) registrar.Source) error {
		sdk, err := p.Connection.SDKClient(client.Config{})
		if err != nil {
			return err
		}
		defer func() { _ = sdk.Close() }()
		return s.follow(ctx, owner, newSource(sdk.AwaitAddressChange))
	}
	return docker.Connection{Log: s.log, Follow: follow}
}

func (f *dockerFlags) syncDockerOnce(ctx context.Context, p *cli.Program, s *docker.Supervisor) error {
	ctx, cancel := context.WithTimeout(ctx, p.Connection.Timeout)
	defer cancel()
	if err := s.Identify(ctx); err != nil {
		return err
	}
	return f.syncOnce(ctx, p, s.Engine.Owner(), s.Engine.List)
}

// deregisterAll deregisters the instances of an owner.
func deregisterAll(ctx context.Context, p *cli.Program, ownerName string) error {
	api, err := p.Connection.Client()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, p.Connection.Timeout)
	defer cancel()
	owner := registrar.Owner{Name: ownerName, Client: api}
	plan, err := owner.Compare(ctx, nil)
	if err != nil {
		return err
	}
	return registrar.Write(ctx, api, plan)
}
