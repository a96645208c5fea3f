package access

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/cmd/muster/cli"
	"github.com/musterhq/muster/node/rollout"
	"github.com/musterhq/muster/registry"
)

// Allow returns the command 'muster allow'.
func Allow(p *cli.Program) *cobra.Command {
	var remove bool
	cmd := &cobra.Command{
		Use:   "allow SERVICE CALLER...",
		Short: "Say who may call a service",
		Long: `Add callers to those that may call a service, or remove them. A caller is an identity, or a prefix
followed by *. Only an operator may do that.

Nobody is refused before 'muster enforce SERVICE on'. After that, a caller that is removed loses its open connections.`,
		Example: `  muster allow payments shop 'billing*'
  muster allow payments shop --remove`,
		Args: func(cmd *cobra.Command, args []string) error {
			if required := []string{"SERVICE", "CALLER"}; len(args) < len(required) {
				return cli.ExactArgs(required...)(cmd, args)
			}
			return cli.ExactArgs("SERVICE")(cmd, args[:1])
		},
		ValidArgsFunction: p.CompleteService,
		RunE: func(cmd *cobra.Command, args []string) error {
			return changeAccess(cmd.Context(), p, args[0], func(rules *registry.Access) error {
				if remove {
					removeCallers(p, rules, args[1:])
				} else {
					rules.Allow = append(rules.Allow, args[1:]...)
				}
				return nil
			})
		},
	}
	cmd.Flags().BoolVar(&remove, "remove", false, "remove the callers")
	return cmd
}

// removeCallers removes callers from the rules. It warns if a caller was not in the list, or is still allowed.
func removeCallers(p *cli.Program, rules *registry.Access, callers []string) {
	for _, caller := range callers {
		if n := slices.Index(rules.Allow, registry.FoldName(caller)); n >= 0 {
			rules.Allow = slices.Delete(rules.Allow, n, n+1)
		} else {
			p.Hintf("warning: %s was not in the list", caller)
		}
	}
	for _, caller := range callers {
		if rules.Allows(registry.FoldName(caller)) {
			p.Hintf("warning: a prefix still allows %s", caller)
		}
	}
}

// Enforce returns the command 'muster enforce'.
func Enforce(p *cli.Program) *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use:   "enforce SERVICE on|off",
		Short: "Refuse the callers of a service that are not allowed",
		Long: `With on, the instances of a service accept only the callers of 'muster allow', and callers skip
instances without an identity. Only an operator may do that. The command waits up to 5 seconds until instances and
callers have confirmed the change.

Unless it is forced, on fails if a healthy instance has no identity or has not reported its callers, or if a caller of
the last 24 hours would be refused. 'muster access' shows all that.`,
		Example:           `  muster enforce payments on`,
		Args:              cli.ExactArgs("SERVICE", "on|off"),
		ValidArgsFunction: p.CompleteService,
		RunE: func(cmd *cobra.Command, args []string) error {
			on := args[1] == "on"
			if !on && args[1] != "off" {
				return cli.Usagef("the last argument must be on or off, not %q", args[1])
			}
			return changeAccess(cmd.Context(), p, args[0], func(rules *registry.Access) error {
				turnsOn := on && !rules.Enforce
				rules.Enforce = on
				if !turnsOn || force {
					return nil
				}
				return checkEnforceable(cmd.Context(), p, args[0])
			})
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "enforce the rules even if calls may fail")
	return cmd
}

func checkEnforceable(ctx context.Context, p *cli.Program, service string) error {
	access, err := cli.Fetch(ctx, &p.Connection, apiclient.GetAccess(service, apiclient.Query{Linearizable: true}))
	if err != nil {
		return err
	}
	problems := unknownCallers(&access)
	var refused []string
	for _, c := range access.Callers {
		if c.Access != api.Allowed {
			refused = append(refused, fmt.Sprintf("%s (%s ago)", cmp.Or(c.Name, c.Address), c.Age))
		}
	}
	if len(refused) > 0 {
		problems = append(problems, "these callers would be refused: "+firstFew(refused))
	}
	if len(problems) > 0 {
		return fmt.Errorf("%w: nothing was changed, because %s; see 'muster access %s', or use --force",
			fault.ErrConflict, strings.Join(problems, "; "), service)
	}
	if period := time.Duration(access.Period); period > 0 && period < api.CallerRetention {
		p.Hintf("warning: only the callers of the last %s are known; one that calls less often may be refused",
			access.Period)
	}
	return nil
}

// warnIfNotFollowed names the instances of a service that may accept callers which its enforced rules refuse.
func warnIfNotFollowed(ctx context.Context, p *cli.Program, service string) {
	access, err := cli.Fetch(ctx, &p.Connection, apiclient.GetAccess(service, apiclient.Query{}))
	if err != nil {
		p.Hintf("warning: can't tell whether all instances follow the rules: %s", cli.ErrorMessage(err))
	}
	for _, problem := range instanceProblems(&access) {
		p.Hintf("warning: %s", problem)
	}
}

func instanceProblems(a *api.ServiceAccess) []string {
	problems := unknownCallers(a)
	if len(a.Expired) > 0 {
		const problem = "these instances have lost the registry, and keep their old rules if they still run: "
		problems = append(problems, problem+firstFew(a.Expired))
	}
	return problems
}

// unknownCallers says why the list of callers may be incomplete.
func unknownCallers(a *api.ServiceAccess) (problems []string) {
	if len(a.WithoutIdentity) > 0 {
		const problem = "these instances have no identity, and accept everybody: "
		problems = append(problems, problem+firstFew(a.WithoutIdentity))
	}
	if len(a.NotReported) > 0 {
		const problem = "these instances have not reported their callers " +
			"(they are new, or do TLS themselves and follow no rules): "
		problems = append(problems, problem+firstFew(a.NotReported))
	}
	return problems
}

func firstFew(names []string) string {
	const few = 5
	if len(names) > few {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:few], ", "), len(names)-few)
	}
	return strings.Join(names, ", ")
}

// changeAccess changes the access rules of a service, and keeps the rest of its policy.
func changeAccess(ctx context.Context, p *cli.Program, service string, change func(*registry.Access) error) error {
	me, err := cli.Fetch(ctx, &p.Connection, apiclient.GetMe())
	if err != nil {
		return err
	}
	if !me.Permissions.Operator { // The node would accept the policy, but ignore the change of the rules.
		return me.Require(auth.Operator, "")
	}
	return p.WithService(ctx, service, func(s rollout.Service) error {
		next := s.Policy.Clone()
		next.Access = cmp.Or(next.Access, &registry.Access{})
		if err := change(next.Access); err != nil {
			return err
		}
		call := apiclient.SetPolicy(*next, rollout.Drain)
		return cli.Send(ctx, p, call, func(r apiclient.Response[api.PolicyResponse]) string {
			if len(s.Healthy) == 0 {
				p.Hintf("warning: %s has no instances", service)
			}
			if r.Body.Access.Enforced() {
				warnIfNotFollowed(ctx, p, service)
			}
			return showRules(service, r.Body.Access) + cli.ShowDrain(r.Body.DrainResult)
		})
	})
}

func showRules(service string, rules *registry.Access) string {
	if rules.IsEmpty() {
		return service + " has no access rules, so everybody can call it.\n"
	}
	allowed := cmp.Or(strings.Join(rules.Allow, ", "), "nobody")
	if rules.Enforced() {
		return fmt.Sprintf("%s allows %s. This is enforced.\n", service, allowed)
	}
	return fmt.Sprintf("%s allows %s. This is not enforced, so everybody can call it.\n", service, allowed)
}

// Access returns the command 'muster access'.
func Access(p *cli.Program) *cobra.Command {
	return &cobra.Command{
		Use:   "access SERVICE",
		Short: "Show who has connected to a service, and who would be refused",
		Long: `Show who has connected to the instances of a service in the last 24 hours, and what the access rules
mean for each caller. A caller without an identity is shown by its address. It needs the permission to write the
service.

Only instances with an identity know their callers. They report a new one within seconds, and forget all when they
restart.`,
		Example:           `  muster access payments`,
		Args:              cli.ExactArgs("SERVICE"),
		ValidArgsFunction: p.CompleteService,
		RunE: func(cmd *cobra.Command, args []string) error {
			return cli.Send(cmd.Context(), p, apiclient.GetAccess(args[0], apiclient.Query{}), showAccess)
		},
	}
}

func showAccess(r apiclient.Response[api.ServiceAccess]) string {
	a := &r.Body
	var rows [][]string
	for _, c := range a.Callers {
		connection := "mutual TLS"
		if c.Name == "" {
			connection = "plain"
		}
		verdict := strings.ReplaceAll(string(c.Access), "_", " ")
		rows = append(rows, []string{cmp.Or(c.Name, c.Address), connection, c.Age.String() + " ago", verdict})
	}

	var text strings.Builder
	text.WriteString(showRules(a.Service, &a.Access) + "\n")
	text.WriteString(cli.Table([]string{"CALLER", "CONNECTION", "LAST SEEN", "ACCESS"}, rows) + "\n")

	problems := instanceProblems(a)
	if len(a.MissingNodes) > 0 {
		problems = append(problems, "these nodes did not respond: "+firstFew(a.MissingNodes))
	}
	for _, problem := range problems {
		fmt.Fprintf(&text, "The list is incomplete, because %s.\n", problem)
	}
	if len(problems) == 0 && a.Period > 0 {
		fmt.Fprintf(&text, "The list has all callers of the last %s.\n", a.Period)
	}
	return text.String()
}
