package diagnosis

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/cmd/muster/cli"
)

// Why returns the command 'muster why'.
func Why(p *cli.Program) *cobra.Command {
	var query apiclient.TransitionQuery
	cmd := &cobra.Command{
		Use:   "why [SERVICE [ID]]",
		Short: "Tell what has happened: incidents, crashes, releases and other changes",
		Long: `Tell what has happened to an instance, to a service or to all services, the latest first: failing calls,
failovers, crashes, releases, starts and stops, and changes of policies. The times are local, and say when Muster
noticed it. Calls that fail for less than 30 seconds are not recorded.

With -o json or -o yaml, it lists the single transitions behind these events. Each has typed fields
for scripts, and a message whose wording may change.

--since and --until take a duration before now (2h), a time of day (02:50), a date and time ("2026-12-21 02:50"), or
a time with a zone (2026-12-21T02:50:00Z).`,
		Example: `  muster why --since 12h
  muster why payments --since 02:45 --until 03:00
  muster why payments p1 -o json`,
		Args:              cli.OptionalArgs("SERVICE", "ID"),
		ValidArgsFunction: p.CompleteInstance(),
		RunE: func(cmd *cobra.Command, args []string) error {
			args = append(args, "", "")
			query.Service = args[0]
			query.ID = args[1]
			query.Since, query.Until = cli.TimeRange(query.Since, query.Until, time.Now())
			return runWhy(cmd.Context(), p, query)
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&query.Since, "since", "", "only events from this time on")
	flags.StringVar(&query.Until, "until", "", "only events up to this time")
	flags.IntVar(&query.Limit, "limit", 100, "maximum number of events; with --since, of each kind")
	cli.AddConsistentFlag(flags, &query.Linearizable)
	return cmd
}

func runWhy(ctx context.Context, p *cli.Program, query apiclient.TransitionQuery) error {
	if query.ID != "" {
		// Only this request fails if the instance never existed.
		call := apiclient.GetHistory(query.Service, query.ID, apiclient.Query{Linearizable: query.Linearizable})
		if _, err := cli.Fetch(ctx, &p.Connection, call); err != nil {
			return err
		}
	}

	if p.Connection.Format.Value != cli.FormatTable {
		list, err := cli.Fetch(ctx, &p.Connection, apiclient.GetTransitions(query))
		if err != nil {
			return err
		}
		return p.Print(list, "")
	}

	list, err := cli.Fetch(ctx, &p.Connection, apiclient.GetHistoryEvents(query))
	if err != nil {
		return err
	}
	p.RecentCalls(ctx, query.Service) // Failures take 30 s to become an incident.
	if len(list.Events) == 0 {
		p.Hintf("no events were found; check the name and the period")
	}
	if begin := list.CompleteSince; begin != nil {
		p.Hintf("the history is incomplete before %s, because it has reached a limit", cli.LocalTime(*begin))
	}
	if list.More {
		p.Hintf("some older events are left out; show them with --until or a higher --limit")
	}

	text := showEvents(list.Events)
	if query.Since != "" && list.Summary != "" {
		text = list.Summary + "\n\n" + text
	}
	return p.Print(list, text)
}

func showEvents(events []api.HistoryEvent) string {
	var rows [][]string
	for _, e := range events {
		kind := string(e.Kind)
		if e.Kind == api.KindChange {
			kind = "" // So the other kinds stand out.
		}
		text := e.Message
		if e.By != "" {
			text += " [by " + e.By + "]"
		}
		hasDuration := e.Kind == api.KindIncident || e.Kind == api.KindFailover
		if hasDuration && !e.Ongoing {
			text += " [until " + e.End.Local().Format(time.TimeOnly) + "]"
		}
		rows = append(rows, []string{e.Time.Local().Format(time.DateTime), kind, cli.SingleLine(text)})
	}
	return cli.Table([]string{"TIME", "KIND", "EVENT"}, rows)
}
