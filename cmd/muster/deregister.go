package main

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/internal/api"
)

func (p *program) deregister() *cobra.Command {
	var drain time.Duration
	cmd := &cobra.Command{
		Use:   "deregister SERVICE ID",
		Short: "Deregister an instance",
		Long: `Deregister an instance.

With --drain, the command then waits until all clients that acknowledge changes of the service know that the instance is
gone. After that, the instance can be stopped without failed calls. The command lists clients that did not acknowledge in
time. An entry node:NAME is a node whose clients are unknown, because it could not be reached or has just started.`,
		Example: `  muster deregister payments payments-1
  muster deregister payments payments-1 --drain 5s && kill $PID`,
		Args:              exactArgs("SERVICE", "ID"),
		ValidArgsFunction: p.completeInstance(),
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("drain") && (drain <= 0 || drain > api.MaxDrain) {
				return usagef("--drain must be more than 0s and at most %s, not %s", api.MaxDrain, drain)
			}
			p.connection.timeout += drain
			return send(cmd.Context(), p, api.Deregister(args[0], args[1], drain),
				func(w io.Writer, response api.Response[api.DeregisterResponse]) error {
					var text strings.Builder
					fmt.Fprintf(&text, "deregistered %s %s (index %d)\n", args[0], args[1], response.Body.Index)
					if result := response.Body.DrainResult; result != nil {
						fmt.Fprintf(&text, "acknowledged by %d, not acknowledged by %d\n", result.Confirmed, len(result.Unconfirmed))
						for _, name := range result.Unconfirmed {
							text.WriteString("  " + name + "\n")
						}
					}
					_, err := io.WriteString(w, text.String())
					return err
				})
		},
	}
	cmd.Flags().DurationVar(&drain, "drain", 0, "time to wait for clients that acknowledge changes")
	return cmd
}
