package access

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/internal/escape"
	"github.com/musterhq/muster/internal/registry/sitecopy"
	"github.com/musterhq/muster/registry"
)

// Enforce returns the command 'muster enforce'.
func Enforce(p *cli.Program) *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use:   "enforce SERVICE on|off",
		Short: "Turn enforcement of a service's access rules on or off",
		Long: `Turn enforcement of a service's access rules on or off. While the rules are enforced, the service accepts
only the callers added with 'muster allow'. Instances without an identity (an mTLS certificate) receive no traffic.

This command requires operator permission. It waits up to 5 seconds for instances and callers to acknowledge the change.

Turning enforcement on requires --force in these cases:
  - A healthy instance has no identity.
  - An instance's application also listens on a non-loopback address, where callers can bypass the rules.
  - A healthy instance has not reported which callers connect to it.
  - The rules would block a caller that connected in the last 24 hours.

Run 'muster access' to check these conditions in advance.`,
		Example:           `  muster enforce payments on`,
		Args:              cli.ExactArgs("SERVICE", "on|off"),
		ValidArgsFunction: p.CompleteService,
		RunE: func(cmd *cobra.Command, args []string) error {
			on := args[1] == "on"
			if !on && args[1] != "off" {
				return cli.Usagef("invalid argument %q: must be on or off", args[1])
			}
			return changeAccess(cmd.Context(), p, args[0], func(rules *registry.Access) error {
				turnsOn := on && !rules.Enforce
				rules.Enforce = on
				if !turnsOn || force {
					return nil
				}
				return checkEnforceable(cmd.Context(), p, args[0], rules, "use --force")
			})
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "enforce the rules even if calls may fail")
	return cmd
}

// CheckRulesOfFile returns a [fault.ErrConflict] if the access rules of a file would do harm: if they
// end the enforcement, as a file from before 'muster enforce' does, or if they begin it although calls
// could fail. The rules may be nil.
func CheckRulesOfFile(ctx context.Context, p *cli.Program, service string, old, next *registry.Access) error {
	if old.Enforced() == next.Enforced() {
		return nil
	}
	if old.Enforced() {
		return fmt.Errorf("%w: this file would stop enforcing the access rules of %s and allow any caller; "+
			"nothing was changed; "+
			"add 'enforce: true' to the file's access section, or run '%s' first",
			fault.ErrConflict, service, escape.Command("muster enforce %s off", service))
	}
	advice := fmt.Sprintf("first run '%s' and '%s'",
		escape.Command("muster allow %s CALLER...", service), escape.Command("muster enforce %s on --force", service))
	err := checkEnforceable(ctx, p, service, next, advice)
	if errors.Is(err, registry.ErrServiceNotFound) {
		return nil // Nobody calls it yet.
	}
	return err
}

// checkEnforceable returns an error if calls could fail under rules that are not enforced yet.
// The error ends with the advice.
func checkEnforceable(
	ctx context.Context, p *cli.Program, service string, rules *registry.Access, advice string,
) error {
	access, err := cli.Fetch(ctx, &p.Connection, apiclient.GetAccess(service, apiclient.Query{Linearizable: true}))
	if err != nil {
		return err
	}
	problems := callerListGaps(&access)
	var refused []string
	for _, c := range access.Callers {
		if !c.Refused && !rules.Allows(c.Name) {
			refused = append(refused, fmt.Sprintf("%s (%s ago)", cmp.Or(c.Name, c.Address), c.Age))
		}
	}
	if len(refused) > 0 {
		problems = append(problems, "these callers would be refused: "+firstFew(refused))
	}
	if len(problems) > 0 {
		return fmt.Errorf("%w: %s; nothing was changed; see '%s', or %s",
			fault.ErrConflict, strings.Join(problems, "; "), escape.Command("muster access %s", service), advice)
	}
	if period := time.Duration(access.Period); period > 0 && period < api.CallerRetention {
		p.Hintf("warning: callers of %s have been tracked for only %s; "+
			"any caller that was not seen in that time may be denied access", service, access.Period)
	}
	return nil
}

// warnIfNotEnforced names the instances of a service that may accept callers which its enforced
// rules refuse.
func warnIfNotEnforced(ctx context.Context, p *cli.Program, service string) {
	access, err := cli.Fetch(ctx, &p.Connection, apiclient.GetAccess(service, apiclient.Query{}))
	if err != nil {
		p.Hintf("warning: failed to verify that all instances enforce the rules: %s", cli.ErrorMessage(err))
	}
	for _, problem := range instanceProblems(&access) {
		p.Hintf("warning: %s", problem)
	}
}

func instanceProblems(a *api.ServiceAccess) []string {
	problems := callerListGaps(a)
	if len(a.Expired) > 0 {
		const problem = "these instances lost contact with the registry " +
			"and may still be running with their old rules: "
		problems = append(problems, problem+firstFew(a.Expired))
	}
	if n := slices.IndexFunc(a.NotReported, isFromOtherSite); n >= 0 {
		const problem = "instances synced from site %s use that site's access rules; run '%s' at that site"
		command := escape.Command("muster access %s", a.Service)
		problems = append(problems, fmt.Sprintf(problem, sitecopy.Site(a.NotReported[n]), command))
	}
	return problems
}

// callerListGaps says why the list of callers may be incomplete.
func callerListGaps(a *api.ServiceAccess) (problems []string) {
	if len(a.WithoutIdentity) > 0 {
		const problem = "these instances have no identity and accept any caller: "
		problems = append(problems, problem+firstFew(a.WithoutIdentity))
	}
	if len(a.Exposed) > 0 {
		const problem = "these instances listen on a non-loopback address, where callers can bypass access rules: " +
			"%s (once the rules are enforced, 'muster run' will refuse to restart them)"
		problems = append(problems, fmt.Sprintf(problem, firstFew(a.Exposed)))
	}
	if notReported := slices.DeleteFunc(slices.Clone(a.NotReported), isFromOtherSite); len(notReported) > 0 {
		const problem = "these instances have not reported their callers: %s " +
			"(they may have just started, or they may bypass access rules by terminating TLS themselves)"
		problems = append(problems, fmt.Sprintf(problem, firstFew(notReported)))
	}
	return problems
}

func isFromOtherSite(id string) bool { return sitecopy.Site(id) != "" }

func firstFew(names []string) string {
	const few = 5
	if len(names) > few {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:few], ", "), len(names)-few)
	}
	return strings.Join(names, ", ")
}
