package registration

import (
	"cmp"
	"context"
	"errors"
	"net"
	"os"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registrar/docker"
	"github.com/musterhq/muster/registry"
)

type dockerFlags struct {
	syncFlags
	address, hostName string

	// localAddress is the one from which this machine reaches the nodes, or "" while it is unknown.
	localAddress string
}

// errAddressChanged ends the sync for one owner, whose name contains the address.
var errAddressChanged = errors.New("local address changed")

func syncDocker(p *cli.Program) *cobra.Command {
	var f dockerFlags
	cmd := &cobra.Command{
		Use:   "docker",
		Short: "Sync labeled Docker or Podman containers into Muster",
		Long: `Register every container that has a muster.service label, and keep the registrations up to date. The
command reads these labels:

  muster.service      name of the service
  muster.port         port inside the container; required unless the container exposes exactly one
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
			if f.runsOnce() {
				return f.syncDockerOnce(cmd.Context(), p, engine)
			}
			return f.syncAtEachAddress(cmd.Context(), p, engine)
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

// identify sets the name and the address of an engine, unless flags have set them.
// Together they name the owner of the instances.
func (f *dockerFlags) identify(ctx context.Context, p *cli.Program, engine *docker.Engine) error {
	if err := engine.ReadName(ctx); err != nil {
		return err
	}
	// With --address, the local address is only needed to allow ports on loopback.
	if err := setAddress(ctx, p, &f.localAddress); err != nil && f.address == "" {
		return err
	}
	engine.Address = cmp.Or(f.address, f.localAddress)
	engine.NodesOnLoopback = net.ParseIP(f.localAddress).IsLoopback()
	return nil
}

func (f *dockerFlags) syncDockerOnce(ctx context.Context, p *cli.Program, engine *docker.Engine) error {
	ctx, cancel := context.WithTimeout(ctx, p.Connection.Timeout)
	defer cancel()
	if err := f.identify(ctx, p, engine); err != nil {
		return err
	}
	return f.syncOnce(ctx, p, engine.Owner(), engine.List)
}

// syncAtEachAddress starts the sync anew whenever the default of --address has changed.
func (f *dockerFlags) syncAtEachAddress(ctx context.Context, p *cli.Program, engine *docker.Engine) error {
	for {
		err := f.syncUntilSignal(ctx, p, func(ctx context.Context, s runningSync) error {
			return f.followDocker(ctx, p, engine, s)
		})
		if !errors.Is(err, errAddressChanged) {
			return err
		}
		p.Connection.Close() // Connections from the old address get no responses.
		log := f.log.NewLogger(p.Stderr)
		log.Warn("local address changed", "from", engine.Address, "to", f.localAddress)
		if err := deregisterAll(ctx, p, engine.Owner()); err != nil {
			log.Warn("failed to deregister instances at the old address", "error", err,
				"hint", "the instances remain registered until their leases expire")
		}
	}
}

func (f *dockerFlags) followDocker(ctx context.Context, p *cli.Program, engine *docker.Engine, s runningSync) error {
	// After a boot, the engine and the network may start later than the sync.
	var logged string
	for err := f.identify(ctx, p, engine); err != nil; err = f.identify(ctx, p, engine) {
		if errors.Is(err, docker.ErrGaveUp) {
			return err
		}
		if ctx.Err() == nil && err.Error() != logged {
			logged = err.Error()
			s.log.Error("failed to start sync, retrying", "error", err)
		}
		if !concurrent.Sleep(ctx, time.Second) {
			return nil
		}
	}
	usesDefaults := f.address == "" && f.hostName == ""
	if name, _ := os.Hostname(); usesDefaults && name != engine.Name {
		s.log.Warn("container engine host name differs from the local host name",
			"engine", engine.Name, "address", engine.Address,
			"hint", "if the sync process runs in a container or on another machine, "+
				"set --address to the address of the engine's host")
	}

	sdk, err := p.Connection.SDKClient(client.Config{})
	if err != nil {
		return err
	}
	defer func() { _ = sdk.Close() }()
	return s.follow(ctx, engine.Owner(), f.source(engine, sdk.AwaitAddressChange))
}

// source follows the engine and the local address. Without --address, a change of that address ends
// it with errAddressChanged.
func (f *dockerFlags) source(engine *docker.Engine, watch registrar.AddressWatch) registrar.Source {
	return func(ctx context.Context, update func([]registrar.Entry, error)) (err error) {
		follow := func(ctx context.Context) { err = engine.Follow(ctx, update) }
		for {
			next := watch.RunUntilChange(ctx, f.localAddress, follow)
			if err != nil || next == "" {
				return err
			}
			f.localAddress = next
			if f.address == "" {
				return errAddressChanged
			}
			engine.NodesOnLoopback = net.ParseIP(next).IsLoopback()
		}
	}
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
