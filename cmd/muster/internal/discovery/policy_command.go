package discovery

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/api/strictjson"
	"github.com/musterhq/muster/cmd/muster/internal/access"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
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

Only an operator can change or delete the access rules. If the file omits the access field, the existing rules are
kept. --delete does not remove rules that are being enforced; run 'muster enforce SERVICE off' first.

To disable automatic rollouts, set auto_rollout to 0. Omitting the field or using --delete does not disable them.`,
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
		"path to a YAML or JSON file that replaces the entire policy (- for standard input)")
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
	body, err := cli.Interruptible(ctx, func() (json.RawMessage, error) { return readPolicyFile(file) })
	if err != nil {
		return cli.Usagef("--file %s: %w", file, err)
	}
	return p.WithService(ctx, service, func(s cli.Service) error {
		if err := checkEnforcement(ctx, p, service, s.Policy.Access, body); err != nil {
			return err
		}
		call := apiclient.ReplacePolicy(s.Policy, body, cli.PolicyAckTimeout)
		return cli.Send(ctx, p, call, func(r apiclient.Response[api.PolicyResponse]) string {
			hintReplacedSplit(p, s, r.Body.Split)
			p.HintIneffectiveShares(s, r.Body.Split)
			hintAccess(p, s.Policy.Access, body, r.Body.Access)
			return fmt.Sprintf("updated the policy of %s (index %d)\n%s",
				service, r.Index, cli.ShowDrain(r.Body.DrainResult))
		})
	})
}

// checkEnforcement is [access.CheckRulesOfFile] for a file that the node has yet to validate.
func checkEnforcement(
	ctx context.Context, p *cli.Program, service string, old *registry.Access, file json.RawMessage,
) error {
	var sent registry.Policy
	isValid := json.Unmarshal(file, &sent) == nil // The node refuses an invalid file.
	if !isValid || sent.Access == nil {
		return nil
	}
	if !mayBeOperator(ctx, p) {
		return nil
	}
	return access.CheckRulesOfFile(ctx, p, service, old, sent.Normalize().Access)
}

// mayBeOperator returns false if the node will ignore this user's changes of access rules.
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
				p.Hintf("automatic rollouts are still enabled; turn them off with 'muster rollout disable %s'", service)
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

// hintAccess warns if a file has changed the access rules, or if the node has ignored the rules in
// the file.
func hintAccess(p *cli.Program, old *registry.Access, file json.RawMessage, now *registry.Access) {
	var sent registry.Policy
	_ = json.Unmarshal(file, &sent) // The file is valid, because the node has accepted it.
	switch {
	case old.String() != now.String():
		p.Hintf("warning: the access rules changed from %q to %q", old, now)
	case sent.Access != nil && sent.Normalize().Access.String() != now.String():
		p.Hintf("warning: the access rules were left unchanged because only an operator can change them")
	}
}

func hintDeletedAccess(ctx context.Context, p *cli.Program, service string, old *registry.Access) {
	switch {
	case old.Enforced():
		p.Hintf("the access rules (%s) were not removed: enforced rules cannot be deleted; "+
			"to allow all callers, run 'muster enforce %s off'",
			old, service)
	case mayBeOperator(ctx, p):
		p.Hintf("warning: the access rules (%s) were removed", old)
	default:
		p.Hintf("the access rules were not removed: only an operator can delete them")
	}
}

// readPolicyFile converts a file to JSON. The node checks the fields.
func readPolicyFile(file string) (json.RawMessage, error) {
	text, err := cli.ReadInput(file)
	if err != nil {
		return nil, err
	}
	var document yaml.Node
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	if err := decoder.Decode(&document); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	hasFields := len(document.Content) > 0 && document.Content[0].Kind == yaml.MappingNode
	if !hasFields || !errors.Is(decoder.Decode(new(yaml.Node)), io.EOF) {
		return nil, errors.New("must contain a single document with policy fields, such as 'timeout: 5s'")
	}
	return strictjson.FromYAML(&document)
}
