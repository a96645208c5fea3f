package registration

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/registry"
)

// Health returns the command 'muster health'.
func Health(p *cli.Program) *cobra.Command {
	var report api.HealthReport
	cmd := &cobra.Command{
		Use:   "health SERVICE ID healthy|unhealthy|unknown",
		Short: "Report the health of an instance or one of its checks",
		Long: `Report the health of an instance. The reported status remains in effect until the next report. The
instance's overall status is the worst of the reported status, the lease status and the health check results.

With --check, the command overrides the status of the named health check instead. The override lasts until the
check itself produces a different result.`,
		Example: `  muster health payments payments-1 unhealthy --output "out of memory"
  muster health payments payments-1 healthy --check http`,
		Args:              cli.ExactArgs("SERVICE", "ID", strings.Join(cli.ReportableStatuses, "|")),
		ValidArgsFunction: p.CompleteInstance(cli.ReportableStatuses...),
		RunE: func(cmd *cobra.Command, args []string) error {
			status := cli.Choice{Allowed: cli.ReportableStatuses}
			if err := status.Set(args[2]); err != nil {
				return cli.Usagef("invalid status %q: %w", args[2], err)
			}
			report.Status = registry.Status(args[2])
			return cli.Send(cmd.Context(), p, apiclient.ReportHealth(args[0], args[1], report), showStatus)
		},
	}
	cmd.Flags().StringVar(&report.Output, "output", "", "message explaining the reported status")
	cmd.Flags().StringVar(&report.Check, "check", "",
		"name of the health check to update; if omitted, the status applies to the instance itself")
	return cmd
}

func showStatus(response apiclient.Response[registry.Instance]) string {
	i := response.Body
	status := "no longer in maintenance, but it is not currently registered"
	if current := cli.StatusOf(&i); current != "" {
		status = "now " + current
	}
	if host := i.Maintenance.Host; host != "" {
		status += " via host " + host
	}
	return fmt.Sprintf("%s %s is %s (index %d)\n", i.DisplayService(), i.ID, status, response.Index)
}
