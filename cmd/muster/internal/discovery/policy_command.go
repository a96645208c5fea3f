package discovery

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v4"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/api/strictjson"
	"github.com/musterhq/muster/cmd/muster/internal/access"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/internal/escape"
	"github.com/musterhq/muster/internal/textfile"
	"github.com/musterhq/muster/registrar/files"
	"github.com/musterhq/muster/registry"
)

// Policy returns the command 'muster policy'.
func Policy(p *cli.Program) *cobra.Command {
	var file string
	var remove bool
	cmd := &cobra.Command{
		Use:   "policy [SERVICE [-f FILE | --delete]]",
		Short: "Show or set a service's timeouts, retries and traffic split",
		Long: `Show a service's policy, replace it from a YAML or JSON file, or delete it. If no service is given, list
all policies. Policies are applied by the Go SDK and 'muster proxy'. After a change, the command waits up to 5 seconds
for SDK clients and proxies to acknowledge the new policy.

All fields are optional:

  split: {"2.4": 5}            # percentage of traffic per version; see 'muster split'
  auto_rollout: 4m             # duration of automatic rollouts, an alternative to split; see 'muster rollout enable'
  sticky: {header: X-User}     # or {cookie: session}; calls with the same value go to the same version
  pin_header: Muster-Version   # request header that pins a call to a version
  timeout: 5s                  # time limit for receiving response headers, across all tries
  try_timeout: 2s
  retries: 1
  routes: [{prefix: /prices/, idempotent: true, timeout: 1s}]   # 0 disables a timeout
  access: {allow: [shop], enforce: true}   # see 'muster allow'

The file replaces the policy, except that split, auto_rollout and access keep their values if the file omits them. To
remove the split, set it to {}. To disable automatic rollouts, set auto_rollout to 0; --delete does not disable them.

Only an operator can change or delete the access rules. For other users, the command fails if the file has different
rules. --delete does not remove rules that are being enforced; run 'muster enforce SERVICE off' first.`,
		Example: `  muster policy payments > policy.yaml
  muster policy payments -f policy.yaml`,
		Args:              cli.OptionalArgs("SERVICE"),
		ValidArgsFunction: p.CompleteService,
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx := cmd.Context()
			changesPolicy := file != "" || remove
			switch {
			case file != "" && remove:
				return cli.Usagef("--file and --delete are mutually exclusive")
			case len(args) == 0 && changesPolicy:
				return cli.ExactArgs("SERVICE")(cmd, args)
			case len(args) == 0:
				return cli.Send(ctx, p, apiclient.ListPolicies(), showPolicies)
			case file != "":
				return replacePolicy(ctx, p, args[0], file)
			case remove:
				return deletePolicy(ctx, p, args[0])
			default:
				return cli.Send(ctx, p, apiclient.GetPolicy(args[0], apiclient.Query{Linearizable: true}), showPolicy)
			}
		},
	}
	cmd.Flags().StringVarP(&file, "file", "f", "",
		"path to a YAML or JSON file that replaces the policy (- for standard input)")
	cmd.Flags().BoolVar(&remove, "delete", false, "delete the policy")
	return cmd
}

// showPolicy returns the policy as a file for --file.
func showPolicy(r apiclient.Response[registry.Policy]) string {
	var text strings.Builder
	policy := r.Body.Normalize()
	policy.Service = ""
	_ = cli.Encode(&text, cli.FormatYAML, policy) // The policy was decoded from JSON, so it can be encoded.
	if strings.TrimSpace(text.String()) == "{}" { // One can't append fields to {}.
		return fmt.Sprintf("service: %q\n", r.Body.Service)
	}
	return text.String()
}

func showPolicies(r apiclient.Response[api.PolicyList]) string {
	var rows [][]string
	for _, policy := range r.Body.Policies {
		retries := ""
		if policy.Retries != nil {
			retries = strconv.Itoa(*policy.Retries)
		}
		rows = append(rows, []string{
			policy.Service,
			cli.ShowLatency(policy.Timeout),
			cli.ShowLatency(policy.TryTimeout),
			retries,
			strconv.Itoa(len(policy.Routes)),
			cli.ShowLatency(registry.Duration(policy.RolloutDuration())),
			policy.Split.String(),
		})
	}
	return cli.Table([]string{"SERVICE", "TIMEOUT", "TRY TIMEOUT", "RETRIES", "ROUTES", "AUTO ROLLOUT", "SPLIT"}, rows)
}

func replacePolicy(ctx context.Context, p *cli.Program, service, file string) error {
	fromFile, err := cli.Interruptible(ctx, func() (registry.Policy, error) { return readPolicyFile(file, service) })
	if err != nil {
		return cli.Usagef("--file %s: %w", file, err)
	}
	me, err := cli.Fetch(ctx, &p.Connection, apiclient.GetMe())
	if err != nil {
		return err
	}
	return p.WithService(ctx, service, func(s cli.Service) error {
		next, err := files.CompletePolicy(fromFile, s.Policy, me)
		if err != nil {
			return err
		}
		if next.Access != nil {
			if err := access.CheckRulesOfFile(ctx, p, service, s.Policy.Access, next.Access); err != nil {
				return err
			}
		}
		call := apiclient.SetPolicy(next, cli.PolicyAckTimeout)
		return cli.Send(ctx, p, call, func(r apiclient.Response[api.PolicyResponse]) string {
			hintReplacedSplit(p, s, r.Body.Split)
			if fromFile.Split == nil && len(next.Split) > 0 {
				p.Hintf("the split %s was kept; to remove it, run '%s'",
					next.Split, escape.Command("muster split %s --clear", service))
			}
			p.HintIneffectiveShares(s, r.Body.Split)
			if old, now := s.Policy.Access, r.Body.Access; old.String() != now.String() {
				p.Hintf("warning: the access rules changed from %q to %q", old, now)
			}
			return fmt.Sprintf("updated the policy of %s (index %d)\n%s",
				service, r.Index, cli.ShowDrain(r.Body.DrainResult))
		})
	})
}

// mayBeOperator returns false if this user's deletion of a policy keeps its access rules.
func mayBeOperator(ctx context.Context, p *cli.Program) bool {
	me, err := cli.Fetch(ctx, &p.Connection, apiclient.GetMe())
	return err != nil || me.Permissions.Operator
}

func deletePolicy(ctx context.Context, p *cli.Program, service string) error {
	return p.WithService(ctx, service, func(s cli.Service) error {
		call := apiclient.DeletePolicy(s.Policy, cli.PolicyAckTimeout)
		return cli.Send(ctx, p, call, func(r apiclient.Response[api.DeregisterResponse]) string {
			hintReplacedSplit(p, s, nil)
			if s.Policy.RolloutDuration() > 0 {
				p.Hintf("automatic rollouts are still enabled; turn them off with '%s'",
					escape.Command("muster rollout disable %s", service))
			}
			if s.Policy.Access != nil {
				hintDeletedAccess(ctx, p, service, s.Policy.Access)
			}
			return fmt.Sprintf("deleted the policy of %s (index %d)\n%s",
				service, r.Index, cli.ShowDrain(r.Body.DrainResult))
		})
	})
}

func hintReplacedSplit(p *cli.Program, before cli.Service, now registry.Split) {
	old := before.Policy.Split
	switch {
	case len(old) > 0 && len(now) == 0:
		p.Hintf("warning: the split %s was removed, so traffic is now balanced across all versions", old)
	case len(old) > 0 && !maps.Equal(old, now): // The file may be from before a rollback.
		p.Hintf("warning: the split changed from %s to %s", old, now)
	}
}

func hintDeletedAccess(ctx context.Context, p *cli.Program, service string, old *registry.Access) {
	switch {
	case old.Enforced():
		p.Hintf("the access rules (%s) were not removed: enforced rules cannot be deleted; "+
			"to allow all callers, run '%s'",
			old, escape.Command("muster enforce %s off", service))
	case mayBeOperator(ctx, p):
		p.Hintf("warning: the access rules (%s) were removed", old)
	default:
		p.Hintf("the access rules were not removed: only an operator can delete them")
	}
}

// readPolicyFile returns the normalized policy for a service from a file.
func readPolicyFile(file, service string) (registry.Policy, error) {
	text, err := cli.ReadInput(file, textfile.Small)
	if err != nil {
		return registry.Policy{}, err
	}
	body, err := documentAsJSON(text)
	if err != nil {
		return registry.Policy{}, err
	}
	var policy registry.Policy
	if err := strictjson.Decode(body, &policy); err != nil {
		return registry.Policy{}, err
	}
	if policy.Service != "" && registry.FoldName(policy.Service) != registry.FoldName(service) {
		return registry.Policy{}, fmt.Errorf("the policy is for service %q, not %q; remove its service field",
			policy.Service, service)
	}
	policy.Service = service
	return policy.Normalize(), nil
}

// documentAsJSON converts the only document of a YAML or JSON file.
func documentAsJSON(text []byte) (json.RawMessage, error) {
	root, err := strictjson.Document(text)
	if err != nil {
		return nil, err
	}
	if root == nil || root.Kind != yaml.MappingNode {
		return nil, errors.New("must contain a single document with policy fields, such as 'timeout: 5s'")
	}
	return strictjson.FromYAML(root)
}
