package diagnosis

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
)

// Why returns the command 'muster why'.
func Why(p *cli.Program) *cobra.Command {
	var query apiclient.TransitionQuery
	var follow bool
	cmd := &cobra.Command{
		Use:   "why [SERVICE [ID]]",
		Short: "Show the history of incidents, crashes, releases and other changes",
		Long: `Show the history of an instance, a service or all services, newest first. The history covers failing
calls, failovers, crashes, releases, starts, stops and policy changes. A period of failing calls is recorded as an
incident if it lasts at least 30 seconds. Timestamps are in local time and show when Muster detected the event.

With -o json or -o yaml, the command lists the individual state transitions that make up these events. Scripts should
use the typed fields of a transition, because the wording of its message may change.

With --follow, the command runs until it is interrupted. It first prints the ongoing incidents and failovers or, if
--since is set, the events since that time. It then prints one line or JSON object whenever:
  - an incident or a failover begins or ends
  - a release is rolled back
  - an instance crashes (in a crash loop, only crashes 1, 2, 10, 100 and so on are printed)
  - a node is lost or unhealthy, unless SERVICE is given
  - instances are lost, or a service is down or has only a rejected version left

The last two are printed once they have lasted for 15 seconds, and again when they are resolved. A node that was
stopped, and an instance that has not yet passed its checks, get 3 minutes.

--follow also reports when the cluster has been unreachable or without a leader for longer than --timeout. Once the
cluster recovers, the command reports that too and resumes where it left off.

--since and --until accept a relative duration (2h), a time of day (02:50), a date and time ("2026-12-21 02:50"), or
a timestamp with a time zone (2026-12-21T02:50:00Z).`,
		Example: `  muster why --since 12h
  muster why payments --since 02:45 --until 03:00
  muster why payments p1 -o json
  muster why --follow`,
		Args:              cli.OptionalArgs("SERVICE", "ID"),
		ValidArgsFunction: p.CompleteInstance(),
		RunE: func(cmd *cobra.Command, args []string) error {
			args = append(args, "", "")
			query.Service = args[0]
			query.ID = args[1]
			query.Since, query.Until = cli.TimeRange(query.Since, query.Until, time.Now())
			if !follow {
				return runWhy(cmd.Context(), p, query)
			}
			if query.Until != "" || cmd.Flags().Changed("limit") {
				return cli.Usagef("--follow cannot be combined with --until or --limit")
			}
			return runFollow(cmd.Context(), p, query)
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&query.Since, "since", "", "show only events at or after this time")
	flags.StringVar(&query.Until, "until", "", "show only events at or before this time")
	flags.IntVar(&query.Limit, "limit", 100,
		"maximum number of events to show; with --since, the limit applies separately to each kind of event")
	flags.BoolVar(&follow, "follow", false, "keep running and print new problems and their resolutions")
	return cmd
}

func runWhy(ctx context.Context, p *cli.Program, query apiclient.TransitionQuery) error {
	if query.ID != "" {
		if err := checkInstanceIsKnown(ctx, p, query.Service, query.ID); err != nil {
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
	// Failures take 30 s to become an incident, so mention those that are not in the history yet.
	p.HintTrouble(ctx, query.Service)
	if len(list.Events) == 0 {
		p.Hintf("no events found; check the name and the time range")
	}
	if begin := list.CompleteSince; begin != nil {
		p.Hintf("the history is incomplete before %s because a retention limit was reached", cli.LocalTime(*begin))
	}
	if list.Truncated {
		p.Hintf("some older events were omitted; use --until or a higher --limit to see them")
	}

	text := showEvents(list.Events)
	if query.Since != "" && list.Summary != "" {
		text = list.Summary + "\n\n" + text
	}
	return p.Print(list, text)
}

// checkInstanceIsKnown returns a not-found error if an instance is neither in the history nor
// registered. Without it, a mistyped ID would look like an instance to which nothing has happened.
func checkInstanceIsKnown(ctx context.Context, p *cli.Program, service, id string) error {
	newest := apiclient.TransitionQuery{Service: service, ID: id, Limit: 1}
	list, err := cli.Fetch(ctx, &p.Connection, apiclient.GetTransitions(newest))
	if err != nil || len(list.Transitions) > 0 {
		return err
	}
	_, err = cli.Fetch(ctx, &p.Connection, apiclient.GetInstance(service, id))
	return err
}

func showEvents(events []api.HistoryEvent) string {
	var rows [][]string
	for _, e := range events {
		kind := string(e.Kind)
		if e.Kind == api.KindChange {
			kind = "" // Omit the most common kind, so that the others stand out.
		}
		text := messageOf(e)
		hasDuration := e.Kind == api.KindIncident || e.Kind == api.KindFailover
		if hasDuration && !e.Ongoing {
			text += " [until " + e.End.Local().Format(time.TimeOnly) + "]"
		}
		rows = append(rows, []string{e.Time.Local().Format(time.DateTime), kind, cli.SingleLine(text)})
	}
	return cli.Table([]string{"TIME", "KIND", "EVENT"}, rows)
}

// messageOf returns the message of an event, and who has requested it.
func messageOf(e api.HistoryEvent) string {
	if e.By == "" {
		return e.Message
	}
	return e.Message + " [by " + e.By + "]"
}
