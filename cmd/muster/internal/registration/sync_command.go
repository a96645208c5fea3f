package registration

import (
	"context"
	"log/slog"
	"net/http"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/cmd/muster/internal/ports"
	"github.com/musterhq/muster/internal/allowedhost"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registrar/files"
)

// Sync returns the command 'muster sync'.
func Sync(p *cli.Program) *cobra.Command {
	return cli.CommandGroup("sync", "Sync instances from Docker, Consul, Kubernetes or another site",
		syncDocker(p), syncConsul(p), syncKubernetes(p), syncCluster(p))
}

// syncFlags are the flags that all sources have.
type syncFlags struct {
	dryRun, remove bool
	metricsAddr    string
	allowedHosts   []string
	log            cli.LogFlags

	services auth.Patterns // empty unless the command has --service
}

func (f *syncFlags) addTo(flags *pflag.FlagSet) {
	cli.AddSettings(flags, func(settings *pflag.FlagSet) {
		settings.StringVar(&f.metricsAddr, "metrics-addr", "", "listen address for /metrics (default no metrics)")
		settings.Var((*cli.DomainNames)(&f.allowedHosts), "allowed-host",
			"domain `name` to accept in the Host header of metrics requests; can be repeated")
		f.log.AddTo(settings, "info")
	})
	flags.BoolVar(&f.dryRun, "dry-run", false, "print the changes without applying them, then exit")
	flags.BoolVar(&f.remove, "remove", false, "deregister the instances previously synced from this source, then exit")
}

func (f *syncFlags) runsOnce() bool { return f.dryRun || f.remove }

// listFunc reads all entries of a source.
type listFunc func(context.Context) ([]registrar.Entry, error)

// syncOnce does the work of --dry-run and --remove. With --remove, it does not call list.
func (f *syncFlags) syncOnce(ctx context.Context, p *cli.Program, ownerName string, list listFunc) error {
	client, err := p.Connection.Client()
	if err != nil {
		return err
	}
	var entries []registrar.Entry
	if !f.remove {
		if entries, err = list(ctx); err != nil {
			return err
		}
	}

	ctx, cancel := context.WithTimeout(ctx, p.Connection.Timeout)
	defer cancel()
	owner := registrar.Owner{Name: ownerName, Client: client, DryRun: f.dryRun}
	plan, err := owner.Compare(ctx, entries)
	if err != nil {
		return err
	}
	if f.remove && len(f.services) > 0 { // With --service, remove only the named services.
		plan = slices.DeleteFunc(plan, func(c registrar.Change) bool { return !f.services.Match(c.Instance.Service) })
	}
	if !f.dryRun {
		if err := registrar.Write(ctx, client, plan); err != nil {
			return err
		}
	}
	p.Hintf("owner: %s", owner.Name)
	expectsInstances := f.remove || !registrar.MayBeEmpty(owner.Name)
	if len(plan) == 0 && expectsInstances {
		p.Hintf("no instances found; if this is unexpected, check the flags and the owner name shown above")
	}
	return printDifference(p, files.Result{Instances: plan}, files.Options{Prune: true, DryRun: f.dryRun})
}

// runningSync is what a sync has before it reads its source.
type runningSync struct {
	log    *slog.Logger
	client *apiclient.Client
	loop   *registrar.Loop
}

// follow keeps the instances of an owner equal to the lists of a source, until the source returns.
func (s runningSync) follow(ctx context.Context, owner string, source registrar.Source) error {
	s.log.Info("sync started", "owner", owner)
	err := s.loop.Run(ctx, &registrar.Owner{Name: owner, Client: s.client}, source)
	s.log.Info("sync stopped", "hint", "synced instances remain in discovery until their leases expire")
	return err
}

// syncUntilSignal connects to the registry, serves the metrics, and calls run.
func (f *syncFlags) syncUntilSignal(
	ctx context.Context, p *cli.Program, run func(context.Context, runningSync) error,
) error {
	p.DetachOutput(f.log.ReportLost)
	log := f.log.NewLogger(p.Stderr)
	p.Connection.SetLongRunning(log)
	client, err := p.Connection.Client()
	if err != nil {
		return err
	}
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
	return run(ctx, runningSync{log: log, client: client, loop: loop})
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
