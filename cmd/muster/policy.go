package main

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
	"github.com/musterhq/muster/node/rollout"
	"github.com/musterhq/muster/registry"
)

func (p *program) policy() *cobra.Command {
	var file string
	var remove bool
	cmd := &cobra.Command{
		Use:   "policy [SERVICE [-f FILE | --delete]]",
		Short: "Show or set the timeouts, retries and shares for the calls to a service",
		Long: `Show the policy of a service, replace it with a file in YAML or JSON, or delete it. Without a service, list all policies.
The Go SDK and 'muster proxy' follow the policy. A change waits up to 5 seconds until they have confirmed it.

All fields are optional:

  split: {"2.4": 5}            # percent of the calls for each version; see 'muster split'
  sticky: {header: X-User}     # or {cookie: session}; calls with the same value go to the same version
  pin_header: Muster-Version   # its value names the version for a call
  timeout: 5s                  # until the response headers, with all tries
  try_timeout: 2s
  retries: 1
  routes: [{prefix: /prices/, idempotent: true, timeout: 1s}]
  access: {allow: [shop], enforce: true}   # see 'muster allow'

Only an operator changes or deletes access. A file without it keeps the rules.`,
		Example: `  muster policy payments > policy.yaml
  muster policy payments -f policy.yaml`,
		Args:              optionalArgs("SERVICE"),
		ValidArgsFunction: p.completeService,
		RunE: func(cmd *cobra.Command, args []string) error {
			switch ctx := cmd.Context(); {
			case file != "" && remove:
				return usagef("use either --file or --delete")
			case len(args) == 0 && (file != "" || remove):
				return exactArgs("SERVICE")(cmd, args)
			case len(args) == 0:
				return send(ctx, p, apiclient.ListPolicies(), showPolicies)
			case file != "":
				return p.replacePolicy(ctx, args[0], file)
			case remove:
				return p.deletePolicy(ctx, args[0])
			default:
				return send(ctx, p, apiclient.GetPolicy(args[0], apiclient.Query{Linearizable: true}), showPolicy)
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
	_ = encode(&text, formatYAML, policy) // It was JSON before.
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
			policy.Service, showLatency(policy.Timeout), showLatency(policy.TryTimeout), retries, strconv.Itoa(len(policy.Routes)), policy.Split.String(),
		})
	}
	return table([]string{"SERVICE", "TIMEOUT", "TRY TIMEOUT", "RETRIES", "ROUTES", "SPLIT"}, rows)
}

func (p *program) replacePolicy(ctx context.Context, service, file string) error {
	body, err := interruptible(ctx, func() (json.RawMessage, error) { return readPolicyFile(file) })
	if err != nil {
		return usagef("--file %s: %w", file, err)
	}
	return p.withService(ctx, service, func(s rollout.Service) error {
		return send(ctx, p, apiclient.ReplacePolicy(s.Policy, body, rollout.Drain), func(r apiclient.Response[api.PolicyResponse]) string {
			p.hintReplacedSplit(s, r.Body.Split)
			p.hintIneffectiveShares(s, r.Body.Split)
			p.hintAccess(s.Policy.Access, body, r.Body.Access)
			return fmt.Sprintf("the policy of %s is set (index %d)\n%s", service, r.Index, showDrain(r.Body.DrainResult))
		})
	})
}

func (p *program) deletePolicy(ctx context.Context, service string) error {
	return p.withService(ctx, service, func(s rollout.Service) error {
		return send(ctx, p, apiclient.DeletePolicy(s.Policy, rollout.Drain), func(r apiclient.Response[api.DeregisterResponse]) string {
			p.hintReplacedSplit(s, nil)
			if s.Policy.Access != nil {
				p.hintDeletedAccess(ctx, s.Policy.Access)
			}
			return fmt.Sprintf("the policy of %s is deleted (index %d)\n%s", service, r.Index, showDrain(r.Body.DrainResult))
		})
	})
}

func (p *program) hintReplacedSplit(before rollout.Service, now registry.Split) {
	switch old := before.Policy.Split; {
	case len(old) > 0 && len(now) == 0:
		p.hintf("warning: the split %s is removed, so all versions get calls", old)
	case len(old) > 0 && !maps.Equal(old, now): // The file may be from before a rollback.
		p.hintf("warning: the split has changed from %s to %s", old, now)
	}
}

// hintAccess warns if a file has changed the access rules, or could not.
func (p *program) hintAccess(old *registry.Access, file json.RawMessage, now *registry.Access) {
	var sent registry.Policy
	_ = json.Unmarshal(file, &sent) // The node has accepted it.
	switch {
	case old.String() != now.String():
		p.hintf("warning: the access rules have changed from %q to %q", old, now)
	case sent.Access != nil && sent.Normalize().Access.String() != now.String():
		p.hintf("warning: the access rules stay as they are, because only an operator can change them")
	}
}

func (p *program) hintDeletedAccess(ctx context.Context, old *registry.Access) {
	if me, err := fetch(ctx, &p.connection, apiclient.GetMe()); err == nil && !me.Permissions.Operator {
		p.hintf("the access rules stay, because only an operator can delete them")
	} else {
		p.hintf("warning: the access rules (%s) are removed, so everybody can call the service", old)
	}
}

// withService reads a service and calls use. It begins again if use fails because somebody else has changed the policy
// since.
func (p *program) withService(ctx context.Context, name string, use func(rollout.Service) error) error {
	client, err := p.connection.client()
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, p.connection.timeout)
	defer cancel()
	p.connection.timeout += rollout.Drain
	for {
		service, err := rollout.ReadService(ctx, client, name)
		if err == nil {
			err = use(service)
		}
		if !errors.Is(err, registry.ErrPreconditionFailed) {
			return err
		}
	}
}

// readPolicyFile converts a file to JSON. The node checks the fields.
func readPolicyFile(file string) (json.RawMessage, error) {
	text, err := readInput(file)
	if err != nil {
		return nil, err
	}
	var document yaml.Node
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	if err := decoder.Decode(&document); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if len(document.Content) == 0 || document.Content[0].Kind != yaml.MappingNode || !errors.Is(decoder.Decode(new(yaml.Node)), io.EOF) {
		return nil, errors.New("it must have one document with fields, such as 'timeout: 5s'")
	}
	return strictjson.FromYAML(&document)
}
