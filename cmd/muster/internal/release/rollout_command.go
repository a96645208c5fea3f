package release

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/internal/escape"
	"github.com/musterhq/muster/internal/registry/eligible"
	"github.com/musterhq/muster/registry"
)

// Rollout returns the command 'muster rollout'.
func Rollout(p *cli.Program) *cobra.Command {
	return cli.CommandGroup("rollout", "Manage automatic canary rollouts and rollbacks",
		rolloutEnable(p), rolloutDisable(p), rolloutStatus(p),
		rolloutAction(p, api.RolloutAbort, "Reject a version, even if it was already promoted",
			`Reject a version. A rejected version receives traffic only if no other version is healthy. The command
fails unless another accepted version can take over the traffic. It does not stop any instances.`),
		rolloutAction(p, api.RolloutPromote, "Accept a version immediately, even if it was rolled back",
			`Accept the canary or a rejected version immediately, without comparing it to the baseline. Its
instances then receive their full share of traffic.`),
		rolloutAction(p, api.RolloutRetry, "Retry the rollout of a rejected version",
			"Retry a rejected version. Its rollout starts again as soon as the version has a healthy instance."))
}

func rolloutEnable(p *cli.Program) *cobra.Command {
	var duration time.Duration
	cmd := &cobra.Command{
		Use:   "enable SERVICE",
		Short: "Start a rollout whenever a new version of a service becomes healthy",
		Long: `Enable automatic rollouts, or change their duration. The versions that are running now become the
baseline. An instance's version is taken from its 'version' metadata key.

From then on, a rollout starts as soon as a new version has a healthy instance. The new version, called the canary,
receives at most 5% of traffic for the first quarter of the rollout. After that, the limit is lifted. The canary is
rolled back if it crashes, fails more often than the baseline, or is twice as slow as the baseline. Otherwise, it is
accepted and becomes part of the baseline.

Muster does not start or stop instances; your deployment tool does. 'muster run' and the SDK report a canary instance
as ready only after its version is accepted. If the tool waits for readiness, a bad version halts the deployment.

The command sets auto_rollout in the service's policy. It fails if the service has a manual split.`,
		Example:           "  muster rollout enable payments",
		Args:              cli.ExactArgs("SERVICE"),
		ValidArgsFunction: p.CompleteService,
		RunE: func(cmd *cobra.Command, args []string) error {
			if duration <= 0 {
				return cli.Usagef("--duration must be positive; to turn rollouts off, run 'muster rollout disable'")
			}
			return p.WithService(cmd.Context(), args[0], func(s cli.Service) error {
				if current := s.Policy.RolloutDuration(); current > 0 && !cmd.Flags().Changed("duration") {
					duration = current
				}
				hintBeforeEnabling(p, s)
				err := setAutoRollout(cmd.Context(), p, s.Policy, duration, showEnabled)
				clearSplit := escape.Command("muster split %s --clear", s.Policy.Service)
				return cli.HintIf(err, fault.ErrConflict, "run '"+clearSplit+"'")
			})
		},
	}
	cmd.Flags().DurationVar(&duration, "duration", registry.DefaultRolloutDuration, "duration of each rollout")
	return cmd
}

func hintBeforeEnabling(p *cli.Program, s cli.Service) {
	_, hasUnversioned := s.Healthy[""]
	switch {
	case hasInvalidVersion(s.Instances):
		p.Hintf("warning: instances whose version is empty, too long or not printable will be treated as rejected; " +
			"register them with --meta version=VERSION")
	case len(s.Healthy) == 0:
		p.Hintf("warning: %s has no instances, so its first version will be accepted without a canary rollout",
			s.Policy.Service)
	case hasUnversioned:
		p.Hintf("warning: instances without a version do not trigger rollouts; " +
			"register them with --meta version=VERSION")
	case len(s.Healthy) > 1 && s.Policy.RolloutDuration() == 0 && len(s.Policy.Split) == 0:
		p.Hintf("warning: %d versions are running, and all of them will become the baseline; "+
			"to reject a version, run '%s'",
			len(s.Healthy), escape.Command("muster rollout abort %s VERSION", s.Policy.Service))
	}
}

// hasInvalidVersion reports whether automatic rollouts treat one of the instances as rejected.
func hasInvalidVersion(instances []*registry.Instance) bool {
	enabled := &registry.Policy{AutoRollout: new(registry.Duration(registry.DefaultRolloutDuration))}
	return slices.ContainsFunc(instances, func(i *registry.Instance) bool {
		return eligible.VersionProblem(enabled, i) != nil
	})
}

func rolloutDisable(p *cli.Program) *cobra.Command {
	return &cobra.Command{
		Use:   "disable SERVICE",
		Short: "Disable automatic rollouts",
		Long: `Disable automatic rollouts. This ends any rollout in progress and discards the record of which versions
were accepted or rejected.

Afterward, all healthy instances receive traffic, and no longer wait for their version to be accepted before they report
that they are ready. The command therefore fails while a rejected version is running; stop it or promote it first.`,
		Args:              cli.ExactArgs("SERVICE"),
		ValidArgsFunction: p.CompleteService,
		RunE: func(cmd *cobra.Command, args []string) error {
			return p.WithService(cmd.Context(), args[0], func(s cli.Service) error {
				return disableRollouts(cmd.Context(), p, s)
			})
		},
	}
}

func disableRollouts(ctx context.Context, p *cli.Program, s cli.Service) error {
	if err := checkServiceExists(s); err != nil {
		return err
	}
	text := "automatic rollouts are disabled for " + s.Policy.Service + "\n"
	if s.Policy.RolloutDuration() == 0 {
		return p.Print(s.Policy, text)
	}
	for _, r := range s.Policy.Rollouts {
		if r.State == registry.RolloutRunning && s.Healthy[r.Version] > 0 {
			p.Hintf("warning: version %q has not passed a rollout, "+
				"but its traffic will no longer be limited", r.Version)
		}
	}
	if hasInvalidVersion(s.Instances) {
		p.Hintf("warning: instances whose version is empty, too long or not printable will receive traffic")
	}
	return setAutoRollout(ctx, p, s.Policy, 0, func(*registry.Policy) string { return text })
}

func setAutoRollout(
	ctx context.Context, p *cli.Program, policy registry.Policy, d time.Duration, show func(*registry.Policy) string,
) error {
	policy.AutoRollout = new(registry.Duration(d))
	return cli.Send(ctx, p, apiclient.SetPolicy(policy, 0), func(r apiclient.Response[api.PolicyResponse]) string {
		return show(&r.Body.Policy)
	})
}

func rolloutAction(p *cli.Program, action api.RolloutAction, short, long string) *cobra.Command {
	return &cobra.Command{
		Use:               string(action) + " SERVICE VERSION",
		Short:             short,
		Long:              long,
		Args:              cli.ExactArgs("SERVICE", "VERSION"),
		ValidArgsFunction: p.CompleteService,
		RunE: func(cmd *cobra.Command, args []string) error {
			service, version := args[0], args[1]
			p.Connection.Timeout += cli.PolicyAckTimeout
			call := apiclient.ChangeRollout(service, version, action, cli.PolicyAckTimeout)
			return cli.Send(cmd.Context(), p, call, func(response apiclient.Response[api.RolloutResponse]) string {
				drained := cli.ShowDrain(response.Body.DrainResult)
				switch r := response.Body.Rollout; {
				case r == nil:
					const format = "%s %s is no longer rejected; its rollout will start once it has a healthy instance"
					return paragraph(fmt.Sprintf(format, service, version)) + drained
				case r.Progress != nil:
					return paragraph(showStep(*r)) + showWarning(*r) + drained
				default:
					return Verdict(*r) + showWarning(*r) + drained
				}
			})
		},
	}
}

func rolloutStatus(p *cli.Program) *cobra.Command {
	return &cobra.Command{
		Use:   "status SERVICE [VERSION]",
		Short: "Watch a rollout until the version is accepted or rejected",
		Long: `Show the progress of a version's rollout until the version is accepted or rejected. If no version is
given, follow the latest rollout. The command is read-only, so interrupting it does not affect the rollout.

The command first waits for the version to have a healthy instance. If the version was accepted earlier, the command
exits as soon as it finds such an instance. --timeout limits only this wait, which starts again if all instances of the
canary are stopped. While the rollout is running, the command waits indefinitely. Both waits continue during a cluster
outage.

The exit status is 0 if the version is accepted, 1 if it is rejected, 3 if automatic rollouts are disabled, and 8 if the
command times out or is interrupted.

If you pass -o json without a version, the command does not wait. It prints the latest rollout and exits with
status 0, regardless of the rollout's state.`,
		Example: `  muster rollout status payments 2.4 --timeout 5m
  muster rollout status payments -o json`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) < 2 {
				return cli.ExactArgs("SERVICE")(cmd, args)
			}
			return cli.ExactArgs("SERVICE", "VERSION")(cmd, args)
		},
		ValidArgsFunction: p.CompleteService,
		RunE: func(cmd *cobra.Command, args []string) error {
			return withExitStatus(cmd.Context(), showStatus(cmd.Context(), p, args))
		},
	}
}

// showStatus implements 'muster rollout status'. args holds the service, and optionally a version.
func showStatus(ctx context.Context, p *cli.Program, args []string) error {
	if len(args) == 1 {
		latest, err := cli.Fetch(ctx, &p.Connection, apiclient.GetRollout(args[0], ""))
		switch {
		case err != nil:
			return err
		case p.Connection.Format.Value != cli.FormatTable:
			return p.Print(latest, "")
		case latest.State != registry.RolloutRunning:
			newDisplay(p)(latest)
			return showVerdict(ctx, p, latest)
		}
		args = append(args, latest.Version)
	}
	r, err := awaitVerdict(ctx, p, args[0], args[1])
	if err != nil {
		return err
	}
	return showVerdict(ctx, p, r)
}

// showVerdict returns nil if the version of a rollout that has ended is accepted.
func showVerdict(ctx context.Context, p *cli.Program, r api.Rollout) error {
	if !r.State.Accepted() {
		return errors.Join(p.Print(r, ""), rejection(r))
	}
	// A version can pass with one broken instance, because callers avoid that instance.
	p.HintTrouble(ctx, r.Service)
	return p.Print(r, Verdict(r))
}
