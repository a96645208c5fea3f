package discovery

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/registry"
)

// Watch returns the command 'muster watch'.
func Watch(p *cli.Program) *cobra.Command {
	q := newQueryFlags()
	var all bool
	cmd := &cobra.Command{
		Use:   "watch SERVICE...",
		Short: "Watch services for changes",
		Long: `Print the current instances of the given services, regardless of status, and then stream changes until
the command is interrupted. The services do not have to exist yet. If the connection to a node is lost, the watch
resumes on another node without missing any changes.

With -o json, the command prints the raw API events, one per line; see docs/reference/api.md.`,
		Example: `  muster watch payments orders
  muster watch --all -o json`,
		Args: func(cmd *cobra.Command, args []string) error {
			switch {
			case all && len(args) > 0:
				return cli.Usagef("--all cannot be combined with service names; remove either %q or --all", args[0])
			case !all && len(args) == 0:
				return cli.Usagef("missing SERVICE or --all; usage: %s", cli.UsageLine(cmd))
			}
			for _, name := range args {
				if !registry.ValidName(name) {
					return cli.InvalidName("SERVICE", name)
				}
			}
			return nil
		},
		ValidArgsFunction: func(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
			isArg := func(name string) bool { return slices.Contains(args, name) }
			return slices.DeleteFunc(p.Complete(cmd, cli.ServiceNames), isArg), cli.NoFileCompletion
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			request := apiclient.WatchRequest{Services: args, All: all, Query: q.query()}
			p.Connection.SetLongRunning(nil)
			return p.WithClient(func(c *apiclient.Client) error { return printChanges(cmd.Context(), p, c, request) })
		},
	}
	cmd.Flags().BoolVar(&all, "all", false, "watch all services, including new ones")
	cmd.Flags().Var(&q.status, "status", "select instances with this status (default any)")
	q.addTo(cmd.Flags())
	return cmd
}

// printChanges prints the events of a watch until ctx ends.
func printChanges(ctx context.Context, p *cli.Program, client *apiclient.Client, request apiclient.WatchRequest) error {
	ctx, stop := cli.WithPipeClosed(ctx, p.Stdout)
	defer stop()
	watching, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timeout := time.AfterFunc(p.Connection.Timeout, func() {
		cancel(fmt.Errorf("%w: no node responded within %s", fault.ErrTimeout, p.Connection.Timeout))
	})
	defer timeout.Stop()

	printEvent := func(e api.Event) error { return p.EncodeItem(e) }
	if p.Connection.Format.Value == cli.FormatTable {
		printEvent = newWatchTable(p.Stdout, p.Stderr, request.Services).add
	}
	reportInterruption := func(i apiclient.Interruption) {
		fmt.Fprintf(p.Stderr, "muster: %s; reconnecting to %s\n", cli.ErrorMessage(i.Err), i.Next)
	}
	for event, err := range apiclient.Watch(watching, client, request, reportInterruption) {
		if err != nil {
			return err
		}
		timeout.Stop()
		if err := printEvent(event); err != nil {
			return err
		}
	}
	if ctx.Err() != nil {
		return nil // Interrupting the command or closing its output is the normal way to end it.
	}
	return context.Cause(watching)
}
