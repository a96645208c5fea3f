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
	"github.com/musterhq/muster/api/strictjson"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/cmd/muster/access"
	"github.com/musterhq/muster/cmd/muster/cli"
	"github.com/musterhq/muster/registry"
)

// Policy returns the command 'muster policy'.
func Policy(p *cli.Program) *cobra.Command {
	var file string
	var remove bool
	cmd := &cobra.Command{
		Use:   "policy [SERVICE [-f FILE | --delete]]",
		Short: "Show or set the timeouts, retries and shares for the calls to a service",
		Long: `Show the policy of a service, replace it with a file in YAML or JSON, or delete it. Without a service,
list all policies. The Go SDK and 'muster proxy' follow the policy. A change waits up to 5 seconds until they have
confirmed it.

All fields are optional:

  split: {"2.4": 5}            # percent of the calls for each version; see 'muster split'
  auto_rollout: 4m             # instead of a split; see 'muster rollout enable'
  sticky: {header: X-User}     # or {cookie: session}; calls with the same value go to the same version
  pin_header: Muster-Version   # its value names the version for a call
  timeout: 5s                  # until the response headers, with all tries
  try_timeout: 2s
  retries: 1
  routes: [{prefix: /prices/, idempotent: true, timeout: 1s}]   # a timeout of 0 turns it off
  access: {allow: [shop], enforce: true}   # see 'muster allow'

Only an operator changes or deletes access. A file without it keeps the rules. Rules that are enforced outlast
--delete, and stay enforced until 'muster enforce SERVICE off'.

A file without auto_rollout keeps its value, and so does --delete. A value of 0 disables automatic rollouts.`,
		Example: `  muster policy payments > policy.yaml
  muster policy payments -f policy.yaml`,
		Args:              cli.OptionalArgs("SERVICE"),
		ValidArgsFunction: p.CompleteService,
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx := cmd.Context()
			changesPolicy := file != "" || remove
			switch {
			case file != "" && remove:
				return cli.Usagef("use either --file or --delete")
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
	cmd.Flags().StringVarP(&file, "file", "f", "", "replace the whole policy with this file; - is the standard input")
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
		call := apiclient.ReplacePolicy(s.Policy, body, cli.PolicyDrain)
		return cli.Send(ctx, p, call, func(r apiclient.Response[api.PolicyResponse]) string {
			hintReplacedSplit(p, s, r.Body.Split)
			p.HintIneffectiveShares(s, r.Body.Split)
			hintAccess(p, s.Policy.Access, body, r.Body.Access)
			return fmt.Sprintf("the policy of %s is set (index %d)\n%s",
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
		call := apiclient.DeletePolicy(s.Policy, cli.PolicyDrain)
		return cli.Send(ctx, p, call, func(r apiclient.Response[api.DeregisterResponse]) string {
			hintReplacedSplit(p, s, nil)
			if s.Policy.RolloutDuration() > 0 {
				p.Hintf("automatic rollouts stay enabled; 'muster rollout disable %s' turns them off", service)
			}
			if s.Policy.Access != nil {
				hintDeletedAccess(ctx, p, service, s.Policy.Access)
			}
			return fmt.Sprintf("the policy of %s is deleted (index %d)\n%s",
				service, r.Index, cli.ShowDrain(r.Body.DrainResult))
		})
	})
}

func hintReplacedSplit(p *cli.Program, before cli.Service, now registry.Split) {
	old := before.Policy.Split
	switch {
	case len(old) > 0 && len(now) == 0:
		p.Hintf("warning: the split %s is removed, so these versions share the rest", old)
	case len(old) > 0 && !maps.Equal(old, now): // The file may be from before a rollback.
		p.Hintf("warning: the split has changed from %s to %s", old, now)
	}
}

// hintAccess warns if a file has changed the access rules, or if the node has ignored the rules in
// the file.
func hintAccess(p *cli.Program, old *registry.Access, file json.RawMessage, now *registry.Access) {
	var sent registry.Policy
	_ = json.Unmarshal(file, &sent) // The file is valid, because the node has accepted it.
	switch {
	case old.String() != now.String():
		p.Hintf("warning: the access rules have changed from %q to %q", old, now)
	case sent.Access != nil && sent.Normalize().Access.String() != now.String():
		p.Hintf("warning: the access rules stay as they are, because only an operator can change them")
	}
}

func hintDeletedAccess(ctx context.Context, p *cli.Program, service string, old *registry.Access) {
	switch {
	case old.Enforced():
		p.Hintf("the access rules stay (%s); only 'muster enforce %s off' opens the service", old, service)
	case mayBeOperator(ctx, p):
		p.Hintf("warning: the access rules (%s) are removed", old)
	default:
		p.Hintf("the access rules stay, because only an operator can delete them")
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
		return nil, errors.New("it must have one document with fields, such as 'timeout: 5s'")
	}
	return strictjson.FromYAML(&document)
}
