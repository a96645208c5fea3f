package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/access"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/cmd/muster/internal/clusteradmin"
	"github.com/musterhq/muster/cmd/muster/internal/diagnosis"
	"github.com/musterhq/muster/cmd/muster/internal/discovery"
	"github.com/musterhq/muster/cmd/muster/internal/nodeadmin"
	"github.com/musterhq/muster/cmd/muster/internal/quickstart"
	"github.com/musterhq/muster/cmd/muster/internal/registration"
	"github.com/musterhq/muster/cmd/muster/internal/release"
	"github.com/musterhq/muster/cmd/muster/internal/sidecar"
	"github.com/musterhq/muster/registrar/process"
)

func main() {
	if err := process.Launch(); err != nil {
		fmt.Fprintln(os.Stderr, "muster:", err)
		os.Exit(cli.ExitStatus(err))
	}
	prepareForCrash()

	// The table of the memory profile takes almost 1 MiB. --pprof-addr turns the profile on again.
	runtime.MemProfileRate = 0

	p := &cli.Program{Stdout: os.Stdout, Stderr: os.Stderr, Environ: os.Environ}
	root := newRoot(p, nodeadmin.StartNode)
	status := p.Run(untilSignal(context.Background()), root, os.Args[1:])
	if p.ChildSignal != 0 {
		// muster run ends by the same signal as its child. For systemd, SIGTERM is a clean stop,
		// but the exit status 143 is a failure.
		process.Raise(p.ChildSignal)
	}
	os.Exit(status)
}

// untilSignal returns a context that ends when this process should stop. A second SIGINT or SIGTERM
// terminates the process immediately. A second SIGHUP does not, because a terminal that is closed
// may send several.
func untilSignal(ctx context.Context) context.Context {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	if !signal.Ignored(syscall.SIGHUP) { // Under nohup, SIGHUP must stay ignored.
		ctx, _ = signal.NotifyContext(ctx, syscall.SIGHUP)
	}
	context.AfterFunc(ctx, stop)
	return ctx
}

// The help of muster itself begins with the introduction, and ends with the common rules.
const (
	introduction = `Muster lets services find and call each other, even as their instances start, stop and fail. It is a
service registry and a service mesh, with canary releases and mutual TLS, in a single binary.

To try it out, run 'muster demo', which starts a local cluster with sample services and a dashboard.
To start an empty cluster for your own services, run 'muster dev'.`

	commonRules = `Some flags can also be set in a YAML file (--config) or through environment variables, such as
MUSTER_HTTP_ADDR for --http-addr. This applies to:
  - the global flags
  - the flags of the server, proxy, run and sync commands, except --check, --dry-run and --remove

The command line overrides environment variables, which override the file. An empty environment variable is treated as
unset. An empty value on the command line or in the file is a usage error.

Commands try the --addr addresses in order and skip nodes that do not respond. Long-running commands such as proxy,
run, sync and watch try them in random order to spread the load across the nodes.

Exit status:
  0  success        3  not found            6  conflict or failed precondition
  1  failure        4  no node reachable    7  access denied
  2  usage error    5  no leader            8  timeout`
)

// newRoot returns the tree of all commands, in the groups of the help. Tests replace startNode.
func newRoot(p *cli.Program, startNode nodeadmin.StartFunc) *cobra.Command {
	build := currentBuild()
	root := &cobra.Command{
		Use:     "muster",
		Short:   "Muster lets services find and call each other",
		Long:    introduction,
		Version: build.String(),
	}
	group := func(title string, commands ...*cobra.Command) {
		root.AddGroup(&cobra.Group{ID: title, Title: title + ":"})
		for _, cmd := range commands {
			cmd.GroupID = title
			root.AddCommand(cmd)
		}
	}

	group("Try Muster",
		quickstart.Demo(p),
		quickstart.Dev(p, build.Version, startNode),
	)
	group("Register services",
		registration.Register(p),
		registration.Run(p),
		registration.Apply(p),
		registration.Sync(p),
		registration.Deregister(p),
		registration.Health(p),
		registration.Maintenance(p),
	)
	group("Find and call services",
		discovery.Services(p),
		discovery.Discover(p),
		discovery.Watch(p),
		sidecar.Proxy(p),
		discovery.Policy(p),
	)
	group("Release a version",
		release.Split(p),
		release.Rollout(p),
	)
	group("Control access",
		access.Allow(p),
		access.Access(p),
		access.Enforce(p),
		access.Token(p),
	)
	group("Troubleshoot",
		diagnosis.Calls(p),
		diagnosis.Why(p),
		diagnosis.Doctor(p),
	)
	group("Run nodes",
		nodeadmin.Server(p, build.Version, startNode),
		nodeadmin.Recover(p),
		nodeadmin.TLS(p),
	)
	group("Operate a cluster",
		clusteradmin.Cluster(p),
		clusteradmin.Snapshot(p),
	)
	root.AddCommand(versionCommand(p))

	p.SetUpRoot(root, commonRules)
	return root
}
