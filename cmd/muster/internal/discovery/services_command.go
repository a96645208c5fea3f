package discovery

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/registry"
)

// Services returns the command 'muster services'.
func Services(p *cli.Program) *cobra.Command {
	q := newQueryFlags()
	cmd := &cobra.Command{
		Use:   "services",
		Short: "List all services, and whether they are working",
		Long: `List all services with their instance counts and their conditions: working, degraded, down, maintenance
or unknown. A service whose last instance has crashed is listed as down for a day. In JSON, such services are under
"unregistered".

If a filter is given, only matching instances are counted, and services without any are omitted. Conditions and call
statistics are not affected by filters.

If calls were reported in the last minute, the table also shows the call rate and the failure rate. Use 'muster calls'
to see the causes of failures or to get these statistics as JSON.

The table also shows rollouts that are in progress or ended within the last day. If a service has failed over to another
site, the table shows that site and the time of the failover.`,
		Args: cli.ExactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			list, err := fetchServices(cmd.Context(), p, &q)
			if err != nil {
				return err
			}
			return p.Print(list, showServices(list, p.RecentCalls(cmd.Context(), "")))
		},
	}
	q.addTo(cmd.Flags())
	cli.AddConsistentFlag(cmd.Flags(), &q.consistent)
	return cmd
}

// serviceList is an [api.ServiceList] with the conditions.
type serviceList struct {
	Index        uint64                 `json:"index"`
	Services     []listedService        `json:"services"`
	Unregistered []api.ServiceCondition `json:"unregistered,omitempty"`
	CheckFirst   string                 `json:"check_first,omitempty"`
}

type listedService struct {
	api.ServiceSummary
	Condition api.Condition `json:"condition"`
	Cause     api.Cause     `json:"cause,omitempty"`
	Message   string        `json:"message,omitempty"`
}

func fetchServices(ctx context.Context, p *cli.Program, q *queryFlags) (serviceList, error) {
	registered, err := cli.Fetch(ctx, &p.Connection, apiclient.ListServices(q.query()))
	if err != nil {
		return serviceList{}, err
	}
	conditions := p.Conditions(ctx, "")
	list := serviceList{Index: registered.Index, Services: []listedService{}, CheckFirst: conditions.CheckFirst}

	byName := map[string]api.ServiceCondition{}
	for _, c := range conditions.Services {
		byName[c.Service] = c
	}
	for _, s := range registered.Services {
		name := registry.FoldName(s.Name)
		c, isListed := byName[name]
		delete(byName, name)
		switch {
		case isListed:
		case conditions.Index >= s.ModifyIndex: // The list omits a service that is plainly working.
			c.Condition = api.ConditionWorking
		default:
			c.Condition = api.ConditionUnknown
		}
		list.Services = append(list.Services,
			listedService{ServiceSummary: s, Condition: c.Condition, Cause: c.Cause, Message: c.Message})
	}
	for _, c := range conditions.Services {
		if _, isLeft := byName[c.Service]; isLeft && c.Instances == 0 && !q.isFiltered() {
			list.Unregistered = append(list.Unregistered, c)
		}
	}
	return list, nil
}

func showServices(list serviceList, calls []api.ServiceCalls) string {
	services := slices.Clone(list.Services)
	for _, c := range list.Unregistered {
		summary := api.ServiceSummary{Name: c.Service}
		services = append(services, listedService{ServiceSummary: summary, Condition: c.Condition, Message: c.Message})
	}
	slices.SortFunc(services, func(a, b listedService) int {
		return cmp.Compare(registry.FoldName(a.Name), registry.FoldName(b.Name))
	})
	callsTo := map[string]api.ServiceCalls{}
	for _, c := range calls {
		callsTo[c.Service] = c
	}

	header := []string{
		"SERVICE", "INSTANCES", "HEALTHY", "CONDITION",
		"CALLS/S", "FAILED", "ROLLOUT", "SERVED FROM", "TAGS", "DETAILS",
	}
	var rows [][]string
	for _, s := range services {
		var rate, failed string
		if c, isCalled := callsTo[registry.FoldName(s.Name)]; isCalled {
			rate = cli.FormatNumber(c.Rate)
			failed = api.Percent(c.FailedRatio)
		}
		rows = append(rows, []string{
			s.Name, strconv.Itoa(s.Instances), strconv.Itoa(s.Healthy), string(s.Condition), rate, failed,
			showRollout(s.Rollout), showSites(s.ServedFrom), strings.Join(s.Tags, ","), s.Message,
		})
	}
	header, rows = withoutEmptyColumns(header, rows, "CALLS/S", "FAILED", "ROLLOUT", "SERVED FROM", "DETAILS")
	return cli.NarrowTable(header, rows, "TAGS", "ROLLOUT", "DETAILS")
}

// withoutEmptyColumns removes those of the optional columns in which no row has a value.
func withoutEmptyColumns(header []string, rows [][]string, optional ...string) ([]string, [][]string) {
	for _, name := range optional {
		n := slices.Index(header, name)
		if slices.ContainsFunc(rows, func(row []string) bool { return row[n] != "" }) {
			continue
		}
		header = slices.Delete(header, n, n+1)
		for r := range rows {
			rows[r] = slices.Delete(rows[r], n, n+1)
		}
	}
	return header, rows
}

// showSites returns, for example, "west since 02:51:07".
func showSites(sites []api.SiteSummary) string {
	var parts []string
	for _, s := range sites {
		parts = append(parts, s.Site+" since "+cli.LocalTime(s.Since.Time()))
	}
	return strings.Join(parts, ", ")
}

// showRollout returns "" unless a rollout is running or recent.
func showRollout(r *api.RolloutSummary) string {
	const recent = 24 * time.Hour
	switch {
	case r == nil:
		return ""
	case r.State == registry.RolloutRunning:
		return fmt.Sprintf("%s at %g%%", r.Version, r.Share)
	case time.Since(r.Since.Time()) >= recent:
		return ""
	case r.State == registry.RolloutSkipped:
		return r.Version + " accepted (rollout skipped)"
	default:
		return r.Version + " " + cli.ShowRolloutState(r.State)
	}
}
