package release

import (
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/cli"
	"github.com/musterhq/muster/internal/escape"
	"github.com/musterhq/muster/node/rollout"
)

// Rollout returns the command 'muster rollout'.
func Rollout(p *cli.Program) *cobra.Command {
	config := rollout.DefaultConfig()
	var steps []string
	cmd := &cobra.Command{
		Use:   "rollout SERVICE VERSION",
		Short: "Move the calls to a new version in steps, and roll back if it is worse",
		Long: `Give a version a growing share of the calls. Every 5 seconds, compare it with the other versions, by
the reports of the callers. The command starts no instances. Run 'muster split SERVICE VERSION=0' before you start
them, so that they get no calls yet.

The exit status is 0 when the version has all calls, and 1 after a rollback. The version goes back to 0 if it keeps
failing more than the rest, keeps taking twice as long, has no healthy instance for 30 seconds, reaches --max-wait, or
after SIGINT, SIGTERM or SIGHUP.

If the command is killed, the share stays, and the same command continues. It waits while the registry is down, and
stops with status 1 but without a rollback if somebody else changes the split.`,
		Example: `  muster rollout payments 2.4
  muster rollout payments 2.4 --steps 1,10,50 --step-time 5m`,
		Args:              cli.ExactArgs("SERVICE", "VERSION"),
		ValidArgsFunction: p.CompleteService,
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if config.Steps, err = parseSteps(steps); err != nil {
				return err
			}
			hasNegativeTime := config.StepTime < 0 || config.MaxWait < 0
			if hasNegativeTime || config.MinCalls < 0 {
				return cli.Usagef("--step-time, --min-calls and --max-wait must be positive")
			}
			client, err := p.Connection.Client()
			if err != nil {
				return err
			}
			defer client.Close()

			p.DetachOutput(cli.ReportLostLines) // A reader that stops or leaves must not prevent a rollback.
			config.Service = args[0]
			config.Version = args[1]
			config.Timeout = p.Connection.Timeout
			config.Print = func(line string) { fmt.Fprintln(p.Stdout, escape.Line(line)) }
			// timeout(1) sends SIGTERM twice. The second signal must not prevent the rollback.
			signal.Notify(make(chan os.Signal, 1), syscall.SIGTERM)
			if err := rollout.Run(cmd.Context(), client, config); err != nil {
				return err
			}

			// Callers avoid a single broken instance, so such an instance does not fail the
			// rollout. RecentCalls adds a hint about it, but only for the format of tables.
			p.Connection.Format.Value = cli.FormatTable
			p.RecentCalls(cmd.Context(), config.Service)
			return p.Print(nil, "")
		},
	}
	for _, share := range config.Steps {
		steps = append(steps, fmt.Sprint(share))
	}
	cmd.Flags().StringSliceVar(&steps, "steps", steps,
		"rising `shares` in percent; after the last one, the version gets all calls")
	cmd.Flags().DurationVar(&config.StepTime, "step-time", config.StepTime, "shortest time of a step")
	cmd.Flags().IntVar(&config.MinCalls, "min-calls", config.MinCalls,
		"calls that the version and the rest each need in a step")
	cmd.Flags().DurationVar(&config.MaxWait, "max-wait", config.MaxWait,
		"roll back if a step still waits after this time")
	return cli.LimitCommonFlags(cmd, "config", "addr", "timeout", "token-file", "ca-file", "tls-dir")
}

// parseSteps leaves out a last step of 100, because that is the end of every rollout.
func parseSteps(texts []string) (steps []float64, _ error) {
	previous := 0.0
	for _, text := range texts {
		share, ok := parsePercent(text)
		if !ok || share <= previous {
			return nil, cli.Usagef("--steps: %q is not valid: use rising shares above 0, such as 5,25,50", text)
		}
		previous = share
		if share < allCalls {
			steps = append(steps, share)
		}
	}
	if len(steps) == 0 {
		return nil, cli.Usagef("--steps needs a share below 100, so that there is a rest to compare with; " +
			"'muster split' moves all calls at once")
	}
	return steps, nil
}
