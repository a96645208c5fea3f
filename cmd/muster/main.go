package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"runtime/debug"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/registrar/process"
	"github.com/musterhq/muster/registry"
)

func main() {
	runtime.MemProfileRate = 0 // Its table takes almost 1 MiB. --pprof-addr turns it on.
	p := program{stdout: os.Stdout, stderr: os.Stderr, environ: os.Environ, startNode: startNode}
	status := p.run(untilSignal(context.Background()), os.Args[1:])
	if p.childSignal != 0 {
		process.Raise(p.childSignal) // For systemd, SIGTERM is a clean stop, but the status 143 is a failure.
	}
	os.Exit(status)
}

// untilSignal returns a context that ends when this process should stop. A second SIGINT or SIGTERM terminates the
// process immediately. A second SIGHUP does not, because a terminal that is closed may send several.
func untilSignal(ctx context.Context) context.Context {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	if !signal.Ignored(syscall.SIGHUP) { // nohup ignores it.
		ctx, _ = signal.NotifyContext(ctx, syscall.SIGHUP)
	}
	context.AfterFunc(ctx, stop)
	return ctx
}

// program is one run of the command line. Tests replace its fields.
type program struct {
	stdout, stderr io.Writer
	environ        func() []string
	startNode      startFunc

	connection  connectionFlags
	hints       []string       // see [program.hintf]
	childSignal syscall.Signal // has terminated the child of muster run
}

// The help of muster itself begins with the introduction, and ends with the common rules.
const (
	introduction = `Muster lets services find and call each other while their instances start, stop and fail. It is a service registry,
and a service mesh with canary releases and mutual TLS, in one program.

To try it, run 'muster demo'. That starts a cluster with sample services and a dashboard on this machine.
'muster dev' starts an empty cluster for your own services.`

	commonRules = `Settings can also come from the environment (--http-addr as MUSTER_HTTP_ADDR) or from a YAML file (--config). Settings are the
flags that all commands have in common, and the flags of server, proxy, run and sync, except --check, --dry-run and --remove.
All other flags work only on the command line. Flags override the environment, and the environment overrides the file.
An empty value is wrong usage, but an empty variable counts as unset.

Exit status:
  0  success        3  not found            6  conflict or failed precondition
  1  failure        4  no node reachable    7  access denied
  2  wrong usage    5  no leader            8  timeout`
)

// run executes a command line and returns the exit status.
func (p *program) run(ctx context.Context, args []string) int {
	started := false
	root := p.root(&started)
	root.SetArgs(args)
	root.SetOut(p.stdout)
	root.SetErr(p.stderr)
	defer p.flushOutput()
	cmd, err := root.ExecuteContextC(ctx)
	if err == nil {
		return exitOK
	}
	if child, ok := errors.AsType[*process.ExitError](err); ok {
		p.childSignal = child.Signal
		return child.Status
	}
	if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		fmt.Fprintln(p.stderr, "muster: interrupted")
		return exitFailed
	}
	if !started { // Cobra did not accept the arguments.
		err = &usageError{err}
	}
	fmt.Fprintf(p.stderr, "muster: %s\n", errorMessage(err))
	status := exitStatus(err)
	if status == exitUsage {
		fmt.Fprintf(p.stderr, "Run '%s --help' for usage.\n", cmd.CommandPath())
	}
	return status
}

// root returns the tree of commands. It sets started when the arguments are valid and the command starts.
func (p *program) root(started *bool) *cobra.Command {
	root := &cobra.Command{
		Use:           "muster",
		Short:         "Muster lets services find and call each other",
		Long:          introduction,
		Version:       currentBuild().String(),
		SilenceErrors: true,
		SilenceUsage:  true,
		PersistentPreRunE: func(cmd *cobra.Command, _ []string) error {
			if err := refuseUnusedFlags(cmd); err != nil {
				return err
			}
			if err := p.loadSettings(cmd); err != nil {
				return err
			}
			if err := refuseZeros(cmd.Flags()); err != nil {
				return err
			}
			*started = true
			return nil
		},
	}
	root.SetFlagErrorFunc(flagError)
	root.SetVersionTemplate("{{.Version}}\n")
	p.addCommonFlags(root)
	help := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		hideUnusedFlags(cmd)
		help(cmd, args)
		if cmd == root {
			fmt.Fprintf(cmd.OutOrStdout(), "\n%s\n", commonRules)
		}
	})
	p.addCommands(root)
	makeStrict(root)
	return root
}

// addCommands adds all commands, in the groups of the help.
func (p *program) addCommands(root *cobra.Command) {
	group := func(title string, commands ...*cobra.Command) {
		root.AddGroup(&cobra.Group{ID: title, Title: title + ":"})
		for _, cmd := range commands {
			cmd.GroupID = title
			root.AddCommand(cmd)
		}
	}
	group("Try Muster", p.demo(), p.dev())
	group("Register services", p.register(), p.runCommand(), p.apply(), p.sync(), p.deregister(), p.health(), p.maintenance())
	group("Find and call services", p.services(), p.discover(), p.watch(), p.proxy(), p.policy())
	group("Release a version", p.split(), p.rollout())
	group("Control access", p.allow(), p.access(), p.enforce(), p.token())
	group("Find the cause of a problem", p.calls(), p.why(), p.doctor())
	group("Run nodes", p.server(), p.recover(), p.tls())
	group("Operate a cluster", p.cluster(), p.snapshot())
	root.AddCommand(p.version())
}

// commandGroup returns a command that only has subcommands.
func commandGroup(name, short string, subcommands ...*cobra.Command) *cobra.Command {
	var names []string
	for _, sub := range subcommands {
		names = append(names, sub.Name())
	}
	cmd := &cobra.Command{
		Use:   name,
		Short: short,
		Args:  cobra.ArbitraryArgs,
		RunE: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 {
				return usagef("the subcommand is missing: %s", joinOr(names))
			}
			return usagef("unknown subcommand %q: use %s", args[0], joinOr(names))
		},
	}
	cmd.AddCommand(subcommands...)
	return cmd
}

// exactArgs requires exactly these arguments. None may be empty, and those called SERVICE and ID must be valid names.
func exactArgs(names ...string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) < len(names) {
			return usagef("%s is missing: %s", strings.Join(names[len(args):], " and "), usageLine(cmd))
		}
		if len(args) > len(names) {
			return usagef("unexpected argument %q: %s", args[len(names)], usageLine(cmd))
		}
		for i, arg := range args {
			if (names[i] == "SERVICE" || names[i] == "ID") && !registry.ValidName(arg) {
				return invalidName(names[i], arg)
			}
			if arg == "" {
				return usagef("%s %w", names[i], errEmpty)
			}
		}
		return nil
	}
}

// optionalArgs is like [exactArgs], but allows fewer arguments.
func optionalArgs(names ...string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		return exactArgs(names[:min(len(args), len(names))]...)(cmd, args)
	}
}

func usageLine(cmd *cobra.Command) string { return cmd.Parent().CommandPath() + " " + cmd.Use }

func invalidName(argument, value string) error {
	return usagef("%s: %q is not a valid name: use 1 to %d characters of A-Z a-z 0-9 . _ : - /, not starting with a dot",
		argument, value, registry.MaxNameBytes)
}

// releaseVersion replaces the version that Go derives from the repository.
// GoReleaser and the Dockerfile set it with the linker.
var releaseVersion string

// build describes how this binary was built.
type build struct {
	Version  string `json:"version"`
	Revision string `json:"revision,omitempty"` // empty if built outside of a repository
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

func currentBuild() build {
	b := build{Version: "(devel)", Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return b
	}
	b.Version = cmp.Or(releaseVersion, info.Main.Version, b.Version)
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" {
			b.Revision = s.Value
		}
	}
	return b
}

func (b build) String() string {
	if b.Revision == "" {
		return fmt.Sprintf("muster %s (%s, %s)", b.Version, b.Go, b.Platform)
	}
	return fmt.Sprintf("muster %s (%s, %s, %s)", b.Version, b.Revision, b.Go, b.Platform)
}

func (p *program) version() *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Show the version of this binary",
		Args:  exactArgs(),
		RunE: func(*cobra.Command, []string) error {
			b := currentBuild()
			return p.print(b, b.String()+"\n")
		},
	}
}
