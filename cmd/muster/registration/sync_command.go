package registration

import (
	"cmp"
	"context"
	"net/http"
	"os"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/cmd/muster/cli"
	"github.com/musterhq/muster/cmd/muster/ports"
	"github.com/musterhq/muster/internal/allowedhost"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registrar/docker"
	"github.com/musterhq/muster/registrar/files"
	"github.com/musterhq/muster/registry"
)

// Sync returns the command 'muster sync'.
func Sync(p *cli.Program) *cobra.Command {
	return cli.CommandGroup("sync", "Keep the containers of a host registered", syncDocker(p))
}

type syncFlags struct {
	address, hostName string
	dryRun, remove    bool
	metricsAddr       string
	allowedHosts      []string
	log               cli.LogFlags
}

func syncDocker(p *cli.Program) *cobra.Command {
	var f syncFlags
	cmd := &cobra.Command{
		Use:   "docker",
		Short: "Keep the labelled containers of Docker or podman registered",
		Long: `Keep the containers with the label muster.service registered. Run one sync on each host. DOCKER_HOST
names the engine, for example unix:///run/podman/podman.sock.

  muster.service      name of the service
  muster.port         port inside the container; needed unless the container has exactly one
  muster.network      register the container's address in this network, instead of the published port
  muster.tags         tags, separated by commas
  muster.meta.KEY     metadata, such as muster.meta.version
  muster.zone, muster.weight, muster.check-http   as the flags of 'muster register'

A container is registered when it is first healthy. Its health is that of its HEALTHCHECK; without one, it is healthy
while it runs. The instances have a lease of 30 seconds. Stopping the sync deregisters nothing, so you can restart it.`,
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
			engine.Address = f.address
			if f.dryRun || f.remove {
				return syncOnce(cmd.Context(), p, engine, &f)
			}
			return syncUntilSignal(cmd.Context(), p, engine, &f)
		},
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	cli.AddSettings(flags, f.addSettingsTo)
	flags.BoolVar(&f.dryRun, "dry-run", false, "print the difference between the containers and the registry, and exit")
	flags.BoolVar(&f.remove, "remove", false, "deregister all instances of this host, and exit")
	return cmd
}

func (f *syncFlags) addSettingsTo(settings *pflag.FlagSet) {
	settings.StringVar(&f.address, "address", "",
		"address at which callers reach this host (default the one from which this machine reaches the nodes)")
	settings.StringVar(&f.hostName, "host-name", "",
		"name in the owner of the instances; two engines on one host need different ones (default the engine's)")
	settings.StringVar(&f.metricsAddr, "metrics-addr", "", "listen address for /metrics (default no metrics)")
	settings.Var((*cli.DomainNames)(&f.allowedHosts), "allowed-host",
		"domain `name` that requests for the metrics may have in the header Host; can be repeated")
	f.log.AddTo(settings, "info")
}

// identify sets the name and the address of an engine, unless flags have set them.
// Together they name the owner of the instances.
func identify(ctx context.Context, p *cli.Program, engine *docker.Engine) error {
	if err := engine.ReadName(ctx); err != nil {
		return err
	}
	return setAddress(ctx, p, &engine.Address)
}

// syncOnce does the work of --dry-run and --remove.
func syncOnce(ctx context.Context, p *cli.Program, engine *docker.Engine, f *syncFlags) error {
	client, err := p.Connection.Client()
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, p.Connection.Timeout)
	defer cancel()
	if err := identify(ctx, p, engine); err != nil {
		return err
	}
	var entries []registrar.Entry
	if !f.remove {
		if entries, err = engine.List(ctx); err != nil {
			return err
		}
	}
	owner := registrar.Owner{Name: engine.Owner(), Client: client, DryRun: f.dryRun}
	plan, err := owner.Compare(ctx, entries)
	if err == nil && !f.dryRun {
		err = registrar.Write(ctx, client, plan)
	}
	if err != nil {
		return err
	}
	p.Hintf("the owner is %s", owner.Name)
	return printDifference(p, files.Result{Instances: plan}, files.Options{Prune: true, DryRun: f.dryRun})
}

func syncUntilSignal(ctx context.Context, p *cli.Program, engine *docker.Engine, f *syncFlags) error {
	p.DetachOutput(f.log.ReportLost)
	log := f.log.NewLogger(p.Stderr)
	client, err := apiclient.NewWith(apiclient.Options{
		Addresses:   p.Connection.Addr,
		Credentials: p.Connection.Credentials,
		Scatter:     true,
		Hedge:       true,
		Logger:      log,
	})
	if err != nil {
		return p.Connection.Explain(err)
	}
	defer client.Close()
	if err := p.Connection.CheckAccess(ctx); err != nil {
		return err
	}
	defer concurrent.Start(ctx, func(ctx context.Context) { apiclient.KeepEndpointsFresh(ctx, client) })()

	loop := registrar.NewLoop(log)
	if f.metricsAddr != "" {
		stop, err := f.serveMetrics(ctx, loop)
		if err != nil {
			return err
		}
		defer stop()
	}

	// After a boot, the engine and the network may start later than the sync.
	var logged string
	for err := identify(ctx, p, engine); err != nil; err = identify(ctx, p, engine) {
		if ctx.Err() == nil && err.Error() != logged {
			logged = err.Error()
			log.Error("can't start yet; trying again", "error", err)
		}
		if !concurrent.Sleep(ctx, time.Second) {
			return nil
		}
	}
	usesDefaults := f.address == "" && f.hostName == ""
	if name, _ := os.Hostname(); usesDefaults && name != engine.Name {
		log.Warn("the engine has another host name than this process; "+
			"in a container or on another machine, set --address to the engine's host",
			"engine", engine.Name, "address", engine.Address)
	}

	log.Info("the sync has started", "owner", engine.Owner())
	loop.Run(ctx, &registrar.Owner{Name: engine.Owner(), Client: client}, engine.Follow)
	log.Info("the sync stops; its instances stay in discovery until their leases expire")
	return nil
}

func (f *syncFlags) serveMetrics(ctx context.Context, loop *registrar.Loop) (stop func(), err error) {
	listener, err := ports.ListenTCP(ctx, f.metricsAddr, "--metrics-addr")
	if err != nil {
		return nil, err
	}
	metrics := prometheus.NewRegistry()
	metrics.MustRegister(loop.Metrics()...)
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(metrics, promhttp.HandlerOpts{}))
	return ports.ServeHTTP(ctx, listener, allowedhost.Handler(mux, f.allowedHosts)), nil
}
