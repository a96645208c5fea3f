package main

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/registry"
)

// reportableStatuses are the statuses that clients can report.
var reportableStatuses = []string{string(registry.Healthy), string(registry.Unhealthy), string(registry.Unknown)}

func (p *program) health() *cobra.Command {
	var report api.HealthReport
	cmd := &cobra.Command{
		Use:   "health SERVICE ID healthy|unhealthy|unknown",
		Short: "Report the status of an instance or of one of its checks",
		Long: `Report the status of an instance. It stays until the next report, and the instance has the worst status of its report, its
lease and its checks. With --check, report the status of a check instead. That lasts until the check has another result.`,
		Example: `  muster health payments payments-1 unhealthy --output "out of memory"
  muster health payments payments-1 healthy --check http`,
		Args:              exactArgs("SERVICE", "ID", strings.Join(reportableStatuses, "|")),
		ValidArgsFunction: p.completeInstance(reportableStatuses...),
		RunE: func(cmd *cobra.Command, args []string) error {
			status := choice{allowed: reportableStatuses}
			if err := status.Set(args[2]); err != nil {
				return usagef("invalid status %q: %w", args[2], err)
			}
			report.Status = registry.Status(args[2])
			return send(cmd.Context(), p, apiclient.ReportHealth(args[0], args[1], report), showStatus)
		},
	}
	cmd.Flags().StringVar(&report.Output, "output", "", "reason for the status")
	cmd.Flags().StringVar(&report.Check, "check", "", "check to report (default the instance itself)")
	return cmd
}

func showStatus(response apiclient.Response[registry.Instance]) string {
	i := response.Body
	status := cmp.Or(statusOf(&i), "neither in maintenance nor registered")
	if host := i.Maintenance.Host; host != "" {
		status += " with its host " + host
	}
	return fmt.Sprintf("%s %s is now %s (index %d)\n", i.Spelling(), i.ID, status, response.Index)
}
