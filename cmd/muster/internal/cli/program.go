package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/registrar/process"
)

// Program is one run of the command line. All commands get it.
// Its fields must not be changed concurrently.
type Program struct {
	Stdout, Stderr io.Writer
	Environ        func() []string

	// Connection has the values of the common flags. They are complete when a command starts.
	Connection ConnectionFlags

	// ChildSignal is the signal that has terminated the child of muster run, or 0.
	// [Program.Run] sets it.
	ChildSignal syscall.Signal

	hints   []string // see [Program.Hintf]
	started bool     // the arguments and the settings are valid, and the command has started
}

// Run executes a command line and returns the exit status.
// The root must have been passed to [Program.SetUpRoot].
func (p *Program) Run(ctx context.Context, root *cobra.Command, args []string) int {
	root.SetArgs(args)
	root.SetOut(p.Stdout)
	root.SetErr(p.Stderr)
	defer p.flushOutput()
	defer p.Connection.Close()
	cmd, err := root.ExecuteContextC(ctx)
	if err == nil {
		return ExitOK
	}
	if child, ok := errors.AsType[*process.ExitError](err); ok {
		p.ChildSignal = child.Signal
		return child.Status
	}
	if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		fmt.Fprintln(p.Stderr, "muster: interrupted")
		return ExitFailed
	}
	if !p.started { // Cobra did not accept the arguments.
		err = UsageError(err)
	}
	fmt.Fprintf(p.Stderr, "muster: %s\n", ErrorMessage(err))
	status := ExitStatus(err)
	if status == ExitUsage {
		fmt.Fprintf(p.Stderr, "Run '%s --help' for usage.\n", cmd.CommandPath())
	}
	return status
}

// SetUpRoot gives a complete tree of commands the common flags, the settings and the checks of all
// flags. The help of the root ends with helpFooter.
func (p *Program) SetUpRoot(root *cobra.Command, helpFooter string) {
	root.SilenceErrors = true
	root.SilenceUsage = true
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		if err := refuseUnusedFlags(cmd); err != nil {
			return err
		}
		if err := p.loadSettings(cmd); err != nil {
			return err
		}
		if err := refuseZeros(cmd.Flags()); err != nil {
			return err
		}
		p.started = true
		return nil
	}
	root.SetFlagErrorFunc(flagError)
	root.SetVersionTemplate("{{.Version}}\n")
	p.addCommonFlags(root)
	help := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		hideUnusedFlags(cmd)
		help(cmd, args)
		if cmd == root {
			fmt.Fprintf(cmd.OutOrStdout(), "\n%s\n", helpFooter)
		}
	})
	makeStrict(root)
}

// CommandGroup returns a command that only has subcommands.
func CommandGroup(name, short string, subcommands ...*cobra.Command) *cobra.Command {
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
				return Usagef("missing subcommand; use %s", JoinOr(names))
			}
			return Usagef("unknown subcommand %q; use %s", args[0], JoinOr(names))
		},
	}
	cmd.AddCommand(subcommands...)
	return cmd
}
