package main

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/registry"
)

// completionTimeout limits how long shell completion waits for the cluster.
const completionTimeout = 300 * time.Millisecond

const noFileCompletion = cobra.ShellCompDirectiveNoFileComp

// completeService completes the argument SERVICE.
func (p *program) completeService(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, noFileCompletion
	}
	return p.complete(cmd, serviceNames), noFileCompletion
}

// completeInstance completes the arguments SERVICE and ID, and a third argument with the given words.
func (p *program) completeInstance(words ...string) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		switch len(args) {
		case 0:
			return p.completeService(cmd, args, prefix)
		case 1:
			return p.complete(cmd, func(ctx context.Context, client *apiclient.Client) (ids []string) {
				response, _ := apiclient.Do(ctx, client, apiclient.Discover(args[0], apiclient.Query{Status: registry.StatusAny}))
				for _, i := range response.Body.Instances {
					ids = append(ids, i.ID)
				}
				return ids
			}), noFileCompletion
		case 2:
			return words, noFileCompletion
		default:
			return nil, noFileCompletion
		}
	}
}

// completeNode completes the argument NODE, with the Raft ids of nodes that have the same name.
func (p *program) completeNode(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, noFileCompletion
	}
	return p.complete(cmd, func(ctx context.Context, client *apiclient.Client) (names []string) {
		response, _ := apiclient.Do(ctx, client, apiclient.GetCluster())
		ambiguous := ambiguousNames(response.Body.Nodes)
		for _, n := range response.Body.Nodes {
			if ambiguous[n.ID] {
				names = append(names, n.RaftID)
			} else {
				names = append(names, n.ID)
			}
		}
		return names
	}), noFileCompletion
}

// complete requests names from the cluster. It returns none after an error, because shells can't show errors.
func (p *program) complete(cmd *cobra.Command, find func(context.Context, *apiclient.Client) []string) []string {
	if p.loadSettings(cmd) != nil { // Completion does not run PersistentPreRunE.
		return nil
	}
	client, err := p.connection.client()
	if err != nil {
		return nil
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(cmd.Context(), completionTimeout)
	defer cancel()
	return find(ctx, client)
}

func serviceNames(ctx context.Context, client *apiclient.Client) (names []string) {
	response, _ := apiclient.Do(ctx, client, apiclient.ListServices(apiclient.Query{}))
	for _, s := range response.Body.Services {
		names = append(names, s.Name)
	}
	return names
}
