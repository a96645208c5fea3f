package diagnosis

import (
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/cmd/muster/cli"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/history"
)

// Why returns the command 'muster why'.
func Why(p *cli.Program) *cobra.Command {
	var query apiclient.TransitionQuery
	cmd := &cobra.Command{
		Use:   "why [SERVICE [ID]]",
		Short: "Show what has changed in services, why, and who did it",
		Long: `List the changes of an instance, of a service or of all services with their causes, the latest first.
They include instances that are no longer registered, rollouts, and the changes of policies. The times are local.

--since and --until take a duration before now (2h), a time of day (02:50), a date and time ("2026-12-21 02:50"), or
a time with a zone (2026-12-21T02:50:00Z).`,
		Example: `  muster why payments p1
  muster why payments --since 02:45 --until 03:00
  muster why --since 8h`,
		Args:              cli.OptionalArgs("SERVICE", "ID"),
		ValidArgsFunction: p.CompleteInstance(),
		RunE: func(cmd *cobra.Command, args []string) error {
			namesInstance := len(args) == 2
			hasRange := query.Since != "" || query.Until != ""
			isFiltered := hasRange || cmd.Flags().Changed("limit")
			if namesInstance && !isFiltered {
				// Unlike GetTransitions, GetHistory fails if the instance never existed.
				call := apiclient.GetHistory(args[0], args[1], apiclient.Query{Linearizable: query.Linearizable})
				return cli.Send(cmd.Context(), p, call, func(response apiclient.Response[api.History]) string {
					return showTransitions(response.Body.Transitions)
				})
			}

			args = append(args, "", "")
			query.Service = args[0]
			query.ID = args[1]
			query.Since, query.Until = cli.TimeRange(query.Since, query.Until, time.Now())
			call := apiclient.GetTransitions(query)
			return cli.Send(cmd.Context(), p, call, func(response apiclient.Response[api.TransitionList]) string {
				p.RecentCalls(cmd.Context(), query.Service) // Calls can fail without any change in the registry.
				return showTransitionList(p, response)
			})
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&query.Since, "since", "", "only changes from this time on")
	flags.StringVar(&query.Until, "until", "", "only changes up to this time")
	flags.IntVar(&query.Limit, "limit", 100, "maximum number of changes")
	cli.AddConsistentFlag(flags, &query.Linearizable)
	return cmd
}

func showTransitionList(p *cli.Program, response apiclient.Response[api.TransitionList]) string {
	list := response.Body
	if len(list.Transitions) == 0 {
		p.Hintf("no changes were found")
	}
	if begin := list.CompleteSince; begin != nil {
		p.Hintf("older changes are incomplete: the registry has forgotten some from before %s", cli.LocalTime(*begin))
	}
	if list.More {
		p.Hintf("there are older changes; show them with --until or a higher --limit")
	}
	return showTransitions(list.Transitions)
}

func showTransitions(transitions []api.Transition) string {
	var rows [][]string
	for _, t := range transitions {
		by := strings.Join(t.Cause.SeenBy, ",")
		if client := t.Cause.By; client != nil {
			by = codec.Client(*client).String()
		}
		rule := t.Cause.Rule
		concernsNoInstance := rule == history.RulePolicy.String() || rule == history.RuleRollout.String()
		if concernsNoInstance {
			t.ID = ""
			t.From = ""
			t.To = ""
		}
		why := t.Cause.Rule
		if t.Cause.Evidence != "" {
			why += ": " + cli.SingleLine(t.Cause.Evidence)
		}
		at := t.Time.Local().Format(time.DateTime)
		rows = append(rows, []string{at, t.Service, t.ID, t.From, t.To, cli.SingleLine(by), why})
	}
	return cli.Table([]string{"TIME", "SERVICE", "ID", "FROM", "TO", "BY", "WHY"}, rows)
}
