package clusteradmin

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
)

func clusterEvents(p *cli.Program) *cobra.Command {
	var since, until string
	var limit uint
	cmd := &cobra.Command{
		Use:   "events",
		Short: "Show cluster events, such as leader elections and node failures",
		Long: `List cluster events, newest first. An event is recorded when a leader is elected and when a node starts,
stops, becomes unreachable, joins or is removed. Start and stop events include the node's version.

The list comes from the node with the longest uptime, so it covers only the time since that node started. Times are
shown in the local time zone.`,
		Example: `  muster cluster events --since 12h
  muster cluster events --since 22:00 --until 06:00
  muster cluster events --since 2026-09-21T02:50:00Z`,
		Args: cli.ExactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			from, to := cli.TimeRange(since, until, time.Now())
			return cli.Send(cmd.Context(), p, apiclient.GetClusterEvents(from, to, limit), showClusterEvents)
		},
	}
	cmd.Flags().StringVar(&since, "since", "",
		"show only events after this time; see 'muster why --help' for the accepted formats")
	cmd.Flags().StringVar(&until, "until", "", "show only events up to this time")
	cmd.Flags().UintVar(&limit, "limit", 0, "maximum number of events to show; 0 shows all retained events")
	cli.AllowZero(cmd.Flags(), "limit")
	return cmd
}

func showClusterEvents(response apiclient.Response[api.ClusterEventList]) string {
	var elections, starts, crashes int
	var rows [][]string
	for _, e := range response.Body.Events {
		switch e.Type {
		case api.EventElected:
			elections++
		case api.EventStarted:
			starts++
			if e.Cause == api.CauseAfterCrash {
				crashes++
			}
		}
		rows = append(rows, []string{e.Time.Local().Format(time.RFC3339), e.Node, describeEvent(e)})
	}
	summary := fmt.Sprintf("%s, %s (%d after a crash)\n\n",
		cli.CountOf(elections, "election"), cli.CountOf(starts, "node start"), crashes)
	return summary + cli.Table([]string{"TIME", "NODE", "EVENT"}, rows)
}

// describeEvent describes an event without its time and node.
func describeEvent(e api.ClusterEvent) string {
	switch e.Type {
	case api.EventElected:
		text := fmt.Sprintf("became the leader in term %d", e.Term)
		switch {
		case e.Cause == api.CauseTransferred:
			return withReason(fmt.Sprintf("%s: %s transferred leadership", text, e.PreviousLeader), e.Reason)
		case e.PreviousLeader == e.Node && e.Node != "":
			return text + " (re-elected after losing leadership)"
		case e.Cause == api.CauseLost:
			return fmt.Sprintf("%s: previous leader %s failed or lost quorum", text, e.PreviousLeader)
		}
		return text
	case api.EventStarted:
		text := "started with version " + e.Version
		if e.PreviousVersion != "" && e.PreviousVersion != e.Version {
			text += " (previously " + e.PreviousVersion + ")"
		}
		switch e.Cause {
		case api.CauseAfterStop:
			return fmt.Sprintf("%s after a clean shutdown at %s", text, cli.LocalTime(e.LastSeen))
		case api.CauseAfterCrash:
			return fmt.Sprintf("%s after an unexpected shutdown (last seen at %s)", text, cli.LocalTime(e.LastSeen))
		}
		return text
	case api.EventStopped:
		return "stopped while running version " + e.Version
	case api.EventUnreachable:
		if e.LastSeen.IsZero() {
			return withReason("is unreachable", e.Reason)
		}
		return withReason("is unreachable; it last responded at "+cli.LocalTime(e.LastSeen), e.Reason)
	case api.EventReachable:
		return "is reachable again"
	case api.EventJoined:
		return "joined the cluster"
	case api.EventBecameVoter:
		return "became a voter"
	case api.EventLostVote:
		return "was demoted to non-voter because it was unreachable"
	case api.EventRemoved:
		return "was removed"
	default: // from a newer server
		return withReason(e.Type, e.Reason)
	}
}

func withReason(text, reason string) string {
	if reason == "" {
		return text
	}
	return text + ": " + cli.SingleLine(reason)
}
