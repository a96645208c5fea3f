package access

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/registry"
)

// Allow returns the command 'muster allow'.
func Allow(p *cli.Program) *cobra.Command {
	var remove bool
	cmd := &cobra.Command{
		Use:   "allow SERVICE CALLER...",
		Short: "Allow callers to reach a service",
		Long: `Add callers to a service's allow list, or remove them from it. Each caller is an identity, or a prefix
followed by *. This command requires operator permission.

The list has no effect until you run 'muster enforce SERVICE on'. From then on, removing a caller also closes its open
connections.`,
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
	cmd.Flags().BoolVar(&remove, "remove", false, "remove the callers from the allow list instead of adding them")
	return cmd
}

// removeCallers removes callers from the rules.
// It warns if a caller was not in the list, or is still allowed.
func removeCallers(p *cli.Program, rules *registry.Access, callers []string) {
	for _, caller := range callers {
		if n := slices.Index(rules.Allow, registry.FoldName(caller)); n >= 0 {
			rules.Allow = slices.Delete(rules.Allow, n, n+1)
		} else {
			p.Hintf("warning: %s was not in the allow list", caller)
		}
	}
	for _, caller := range callers {
		if rules.Allows(registry.FoldName(caller)) {
			p.Hintf("warning: %s is still allowed by a wildcard entry", caller)
		}
	}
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
	return p.WithService(ctx, service, func(s cli.Service) error {
		next := s.Policy.Clone()
		next.Access = cmp.Or(next.Access, &registry.Access{})
		if err := change(next.Access); err != nil {
			return err
		}
		call := apiclient.SetPolicy(*next, cli.PolicyAckTimeout)
		return cli.Send(ctx, p, call, func(r apiclient.Response[api.PolicyResponse]) string {
			if len(s.Healthy) == 0 {
				p.Hintf("warning: %s has no instances", service)
			}
			if r.Body.Access.Enforced() {
				warnIfNotEnforced(ctx, p, service)
			}
			return showRules(service, r.Body.Access) + cli.ShowDrain(r.Body.DrainResult)
		})
	})
}

func showRules(service string, rules *registry.Access) string {
	if rules.IsEmpty() {
		return service + " has no access rules.\n"
	}
	allowed := cmp.Or(strings.Join(rules.Allow, ", "), "no callers")
	if rules.Enforced() {
		return fmt.Sprintf("%s allows %s. The rules are enforced.\n", service, allowed)
	}
	return fmt.Sprintf("%s allows %s. The rules are not enforced, so any caller can reach it.\n", service, allowed)
}
