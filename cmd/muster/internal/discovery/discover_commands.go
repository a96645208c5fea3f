package discovery

import (
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registry"
)

// queryFlags select instances.
type queryFlags struct {
	tags       []string
	zone       string
	metadata   cli.KeyValues
	filter     string
	status     cli.Choice
	consistent bool
}

func newQueryFlags() queryFlags {
	statuses := append(slices.Clone(cli.ReportableStatuses), string(registry.StatusAny))
	return queryFlags{metadata: cli.KeyValues{}, status: cli.Choice{Allowed: statuses}}
}

func (q *queryFlags) addTo(flags *pflag.FlagSet) {
	flags.StringArrayVar(&q.tags, "tag", nil, "select only instances with this `tag`; if repeated, all must match")
	flags.StringVar(&q.zone, "zone", "", "select only instances in this zone")
	flags.Var(q.metadata, "meta", "select only instances with this metadata; if repeated, all must match")
	flags.StringVar(&q.filter, "filter", "",
		`select only instances that match an expression, such as '"v2" in tags and zone != "eu-1a"'`)
}

func (q *queryFlags) isFiltered() bool {
	return len(q.tags)+len(q.zone)+len(q.metadata)+len(q.filter) > 0
}

func (q *queryFlags) query() apiclient.Query {
	return apiclient.Query{
		Tags:         q.tags,
		Zone:         q.zone,
		Metadata:     q.metadata,
		Filter:       q.filter,
		Status:       registry.Status(q.status.Value),
		Linearizable: q.consistent,
	}
}

// Discover returns the command 'muster discover'.
func Discover(p *cli.Program) *cobra.Command {
	q := newQueryFlags()
	cmd := &cobra.Command{
		Use:   "discover SERVICE",
		Short: "List the instances of a service",
		Long: `List the instances of a service that are healthy and not in maintenance. Use --status to select a
different status. --status=any lists all instances, and shows a reason for each one that is not receiving traffic.

Tags and reasons are truncated to fit the table into 120 columns; use -o json to see the full values. IDs and addresses
are never truncated.`,
		Example: `  muster discover payments
  muster discover payments --tag v2 --zone eu-1a
  muster discover payments --status any --filter 'metadata.version == "2.3.1"'`,
		Args:              cli.ExactArgs("SERVICE"),
		ValidArgsFunction: p.CompleteService,
		RunE: func(cmd *cobra.Command, args []string) error {
			call := apiclient.Discover(args[0], q.query())
			return cli.Send(cmd.Context(), p, call, func(r apiclient.Response[api.DiscoverResponse]) string {
				return showInstances(p, r)
			})
		},
	}
	cmd.Flags().Var(&q.status, "status",
		"select instances with this status (by default, only healthy instances that are not in maintenance)")
	q.addTo(cmd.Flags())
	cli.AddConsistentFlag(cmd.Flags(), &q.consistent)
	return cmd
}

func showInstances(p *cli.Program, response apiclient.Response[api.DiscoverResponse]) string {
	header := []string{"ID", "ADDRESS", "ZONE", "WEIGHT", "STATUS", "TAGS"}
	hasCopies := slices.ContainsFunc(response.Body.Instances, registrar.IsCopy)
	if hasCopies {
		header = append(header, "FROM")
	}
	if slices.ContainsFunc(response.Body.Instances, func(i *registry.Instance) bool { return !i.Discoverable() }) {
		header = append(header, "REASON")
	}
	var rows [][]string
	for _, i := range response.Body.Instances {
		tags := strings.Join(i.Tags, ",")
		row := []string{i.ID, cli.AddressOf(i), i.Zone, strconv.Itoa(i.Weight), cli.StatusOf(i), tags}
		if hasCopies {
			row = append(row, sourceOf(i))
		}
		row = append(row, i.Problem())
		rows = append(rows, row[:len(header)])
	}
	if len(rows) == 0 {
		p.Hintf("%s has no matching instances; "+
			"use '--status any' to include unhealthy instances and see why they are unhealthy", response.Body.Service)
	}
	return cli.NarrowTable(header, rows, "TAGS", "REASON") // The ID stays whole, because other commands need it.
}

// sourceOf returns where a copy comes from, such as "consul:dc1", and "" for other instances.
func sourceOf(i *registry.Instance) string {
	if !registrar.IsCopy(i) {
		return ""
	}
	return i.Metadata[registrar.OwnerKey]
}
