package release

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/cmd/muster/cli"
	"github.com/musterhq/muster/registry"
)

// Rollout returns the command 'muster rollout'.
func Rollout(p *cli.Program) *cobra.Command {
	return cli.CommandGroup("rollout", "Compare each new version with the old ones, and roll it back if it is worse",
		rolloutEnable(p), rolloutDisable(p), rolloutStatus(p),
		rolloutAction(p, api.RolloutAbort, "Reject a version, also after its promotion",
			`Reject a version, so that it gets calls only if no other version is healthy. The command is refused if
no other accepted version could take its calls. It stops no instance.`),
		rolloutAction(p, api.RolloutPromote, "Accept a version at once, also after a rollback",
			`Accept the canary or a rejected version without waiting for a comparison. Its instances then get their
full share of the calls.`),
		rolloutAction(p, api.RolloutRetry, "Give a rejected version another rollout",
			"Forget that a version was rejected. Its rollout starts again as soon as it has a healthy instance."))
}

func rolloutEnable(p *cli.Program) *cobra.Command {
	var duration time.Duration
	cmd := &cobra.Command{
		Use:   "enable SERVICE",
		Short: "Start a rollout whenever a new version of a service becomes healthy",
		Long: `Enable automatic rollouts, or change their duration. The versions that are running now are accepted,
and form the baseline. The version of an instance is its metadata 'version'.

From then on, the first healthy instance of a new version starts a rollout. The version gets at most 5% of the calls
for the first quarter of the duration, and then its fair share. It is rolled back if it fails more than the baseline,
takes twice as long, or crashes. Muster does not start or stop instances. But 'muster run' and the SDK hold an instance
of the new version: it is not ready until its verdict, so a deploy tool stops at a bad version.

The command sets auto_rollout in the policy. It is refused while the service has a manual split.`,
		Example:           "  muster rollout enable payments",
		Args:              cli.ExactArgs("SERVICE"),
		ValidArgsFunction: p.CompleteService,
		RunE: func(cmd *cobra.Command, args []string) error {
			if duration <= 0 {
				return cli.Usagef("--duration must be positive; 'muster rollout disable' turns rollouts off")
			}
			return p.WithService(cmd.Context(), args[0], func(s cli.Service) error {
				if current := s.Policy.RolloutDuration(); current > 0 && !cmd.Flags().Changed("duration") {
					duration = current
				}
				hintBeforeEnabling(p, s)
				return setAutoRollout(cmd.Context(), p, s.Policy, duration, showEnabled)
			})
		},
	}
	cmd.Flags().DurationVar(&duration, "duration", registry.DefaultRolloutDuration, "how long each rollout lasts")
	return cmd
}

func hintBeforeEnabling(p *cli.Program, s cli.Service) {
	_, hasUnversioned := s.Healthy[""]
	switch {
	case len(s.Healthy) == 0:
		p.Hintf("warning: %s has no instances, so its first version gets no comparison", s.Policy.Service)
	case hasUnversioned:
		p.Hintf("warning: instances without a version start no rollout; use --meta version=VERSION")
	case len(s.Healthy) > 1 && s.Policy.RolloutDuration() == 0 && len(s.Policy.Split) == 0:
		p.Hintf("warning: %d versions are running, and all of them are accepted without a comparison; "+
			"reject a bad one with 'muster rollout abort %s VERSION'", len(s.Healthy), s.Policy.Service)
	}
}

func rolloutDisable(p *cli.Program) *cobra.Command {
	return &cobra.Command{
		Use:   "disable SERVICE",
		Short: "Turn automatic rollouts off",
		Long: `Disable automatic rollouts. That ends a running rollout, releases all held instances and forgets all
verdicts, so every healthy instance gets calls again, even one of a rejected version.`,
		Args:              cli.ExactArgs("SERVICE"),
		ValidArgsFunction: p.CompleteService,
		RunE: func(cmd *cobra.Command, args []string) error {
			return p.WithService(cmd.Context(), args[0], func(s cli.Service) error {
				text := "automatic rollouts are disabled for " + s.Policy.Service + "\n"
				if s.Policy.ModifyIndex == 0 && len(s.Healthy) == 0 {
					return unknownService(s)
				} else if s.Policy.RolloutDuration() == 0 {
					return p.Print(s.Policy, text)
				}
				for _, r := range s.Policy.Rollouts {
					if !r.State.Accepted() && s.Healthy[r.Version] > 0 {
						p.Hintf("warning: version %q was not accepted, and now gets its full share", r.Version)
					}
				}
				return setAutoRollout(cmd.Context(), p, s.Policy, 0, func(*registry.Policy) string { return text })
			})
		},
	}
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
			p.Connection.Timeout += cli.PolicyDrain
			call := apiclient.ChangeRollout(service, version, action, cli.PolicyDrain)
			return cli.Send(cmd.Context(), p, call, func(response apiclient.Response[api.RolloutResponse]) string {
				drained := cli.ShowDrain(response.Body.DrainResult)
				switch r := response.Body.Rollout; {
				case r == nil:
					const format = "%s %s is new again; its rollout starts when it has a healthy instance"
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
		Short: "Wait for the verdict on a version",
		Long: `Show the progress of a version's rollout until its verdict. Without a version, follow the latest
rollout. The command changes nothing, however it ends.

The exit status is 0 if the version is accepted, and 1 if it is rejected. It is 8 if the version has had no healthy
instance within --timeout, even if it was accepted earlier, or if the command is interrupted. It is 3 if automatic
rollouts are disabled. Once the rollout is running, --timeout no longer applies, and the command also waits through an
outage of the cluster.

With -o json and no version, the command prints the latest rollout at once, and the exit status is 0 in every state.`,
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
			err := showStatus(cmd.Context(), p, args)
			_, isRejected := errors.AsType[rejectedError](err)
			switch {
			case err == nil, isRejected:
				return err
			case cmd.Context().Err() != nil:
				err = errors.New("interrupted before the verdict; nothing was changed, so a running rollout goes on")
			case cli.ExitStatus(err) != cli.ExitFailed:
				return err
			}
			// A pipeline stops the instances after the status of a rejection, so no other failure may have it.
			return cli.WithStatus(cli.ExitTimeout, err)
		},
	}
}

// rejectedError is the verdict on a version that was rolled back.
type rejectedError string

func (e rejectedError) Error() string { return string(e) }

// showStatus takes the arguments of 'muster rollout status'.
func showStatus(ctx context.Context, p *cli.Program, args []string) error {
	if len(args) == 2 {
		r, err := awaitRollout(ctx, p, args[0], args[1])
		if err != nil {
			return err
		}
		return awaitVerdict(ctx, p, r)
	}
	latest, err := cli.Fetch(ctx, &p.Connection, apiclient.GetRollout(args[0], ""))
	switch {
	case err != nil:
		return err
	case p.Connection.Format.Value != cli.FormatTable:
		return p.Print(latest, "")
	}
	return awaitVerdict(ctx, p, latest)
}

// awaitVerdict shows a rollout until it ends, and returns nil if its version is accepted.
func awaitVerdict(ctx context.Context, p *cli.Program, r api.Rollout) error {
	err := p.WithClient(func(client *apiclient.Client) (err error) {
		r, err = Follow(ctx, client, r, newDisplay(p))
		return err
	})
	if err != nil {
		return err
	}
	if !r.State.Accepted() {
		return errors.Join(p.Print(r, ""), rejectedError(Verdict(r)))
	}
	// Callers avoid a single broken instance, so such an instance does not fail the rollout.
	// RecentCalls adds a hint about it.
	p.RecentCalls(ctx, r.Service)
	return p.Print(r, Verdict(r))
}
