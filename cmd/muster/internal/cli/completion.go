package cli

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/registry"
)

// completionTimeout limits how long shell completion waits for the cluster.
const completionTimeout = 300 * time.Millisecond

// NoFileCompletion tells the shell not to offer the names of files.
const NoFileCompletion = cobra.ShellCompDirectiveNoFileComp

// CompleteService completes the argument SERVICE.
func (p *Program) CompleteService(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, NoFileCompletion
	}
	return p.Complete(cmd, ServiceNames), NoFileCompletion
}

// CompleteInstance completes the arguments SERVICE and ID, and a third argument with the given
// words.
func (p *Program) CompleteInstance(words ...string) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		switch len(args) {
		case 0:
			return p.CompleteService(cmd, args, prefix)
		case 1:
			return p.Complete(cmd, func(ctx context.Context, client *apiclient.Client) (ids []string) {
				call := apiclient.Discover(args[0], apiclient.Query{Status: registry.StatusAny})
				response, _ := apiclient.Do(ctx, client, call)
				for _, i := range response.Body.Instances {
					ids = append(ids, i.ID)
				}
				return ids
			}), NoFileCompletion
		case 2:
			return words, NoFileCompletion
		default:
			return nil, NoFileCompletion
		}
	}
}

// Complete requests names from the cluster. It returns none after an error, because shells can't
// show errors.
func (p *Program) Complete(cmd *cobra.Command, find func(context.Context, *apiclient.Client) []string) []string {
	if p.loadSettings(cmd) != nil { // Completion does not run PersistentPreRunE.
		return nil
	}
	client, err := p.Connection.Client()
	if err != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), completionTimeout)
	defer cancel()
	return find(ctx, client)
}

// ServiceNames returns the names of all services, or none after an error.
// It is an argument for [Program.Complete].
func ServiceNames(ctx context.Context, client *apiclient.Client) (names []string) {
	response, _ := apiclient.Do(ctx, client, apiclient.ListServices(apiclient.Query{}))
	for _, s := range response.Body.Services {
		names = append(names, s.Name)
	}
	return names
}
