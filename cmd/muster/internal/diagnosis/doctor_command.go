package diagnosis

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/cmd/muster/internal/doctor"
)

// Doctor returns the command 'muster doctor'.
func Doctor(p *cli.Program) *cobra.Command {
	return &cobra.Command{
		Use:   "doctor",
		Short: "Check the cluster for problems and suggest fixes",
		Long: `Check the cluster for problems and suggest fixes. The checks cover:
  - the cluster: reachability, quorum, node health, replication lag, versions and the capacity of the registry
  - the network: connectivity between nodes, certificates and tokens
  - the machines: clock skew, free disk space and disk sync latency
  - the services: their conditions, failing calls, weights, traffic splits and stalled 'muster sync' processes

Incidents, crashes and rollbacks from the last 24 hours are listed as notes.

The command needs the address of only one node or load balancer, and works even if the cluster has no leader. In a
secure cluster, it requires operator permissions.

The exit status is 1 if a check fails, and 4 if no node responds. Warnings, notes and skipped checks do not affect it.`,
		Example: `  muster doctor --addr http://10.0.0.1:7300
  muster doctor -o json | jq '.results[] | select(.status == "failed")'`,
		Args: cli.ExactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error { return runDoctor(cmd.Context(), p) },
	}
}

func runDoctor(ctx context.Context, p *cli.Program) error {
	client, err := p.Connection.Client()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, p.Connection.Timeout)
	defer cancel()
	report, err := doctor.Run(ctx, client, p.Connection.Addr)
	switch {
	case err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded):
		return fmt.Errorf("checks timed out after %s (try a longer --timeout): %w", p.Connection.Timeout, err)
	case err != nil:
		return err
	}
	err = p.Print(report, showReport(report))
	if err == nil && report.Status == doctor.Failed {
		err = fmt.Errorf("found %s", cli.CountOf(report.Count(doctor.Failed), "failure"))
	}
	return err
}

func showReport(report doctor.Report) string {
	const row = "  %-7s  %-12s  %s\n"
	var b strings.Builder
	for i, r := range report.Results {
		if i == 0 || r.Group != report.Results[i-1].Group {
			fmt.Fprintf(&b, "\n%s%s\n", strings.ToUpper(r.Group[:1]), r.Group[1:])
		}
		check := strings.ReplaceAll(r.Check, "_", " ")
		if r.Hint == "" {
			fmt.Fprintf(&b, row, r.Status, check, r.Message)
			continue
		}
		fmt.Fprintf(&b, row, strings.ToUpper(string(r.Status)), check, r.Message)
		fmt.Fprintf(&b, row, "", "", "-> "+r.Hint)
	}
	b.WriteString("\n")
	if report.Status == doctor.OK {
		b.WriteString("All checks passed.\n")
	}
	if warnings := report.Count(doctor.Warning); report.Status == doctor.Warning && warnings > 0 {
		fmt.Fprintf(&b, "Found %s; see the advice above.\n", cli.CountOf(warnings, "warning"))
	}
	if skipped := report.Count(doctor.Skipped); skipped > 0 {
		fmt.Fprintf(&b, "Could not complete %s, so there may be other problems.\n", cli.CountOf(skipped, "check"))
	}
	isPastEvent := func(r doctor.Result) bool { return r.Check == "last_day" && r.Status == doctor.Note }
	if slices.ContainsFunc(report.Results, isPastEvent) {
		b.WriteString("For more about the last 24 hours, run 'muster why --since 24h'.\n")
	}
	return strings.TrimPrefix(b.String(), "\n")
}
