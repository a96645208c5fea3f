package main

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/apiclient"
	"github.com/musterhq/muster/store"
)

func (p *process) clusterEvents() *cobra.Command {
	var since, until string
	var limit uint
	cmd := &cobra.Command{
		Use:   "events",
		Short: "Show elections, starts, stops and failures of nodes",
		Long: `List what happened to the cluster, the latest first: elections, starts and stops of nodes with their versions, nodes that
were unreachable, joined or were removed, and restored snapshots. Every node has the list, also of nodes that are gone.
The times are local.`,
		Example: `  muster cluster events --since 12h
  muster cluster events --since 22:00 --until 06:00
  muster cluster events --since 2026-09-21T02:50:00Z`,
		Args: exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			from, to := timeRange(since, until, time.Now())
			return send(cmd.Context(), p, apiclient.GetClusterEvents(from, to, limit), showClusterEvents)
		},
	}
	cmd.Flags().StringVar(&since, "since", "", "only events after this time; see 'muster why --help' for its forms")
	cmd.Flags().StringVar(&until, "until", "", "only events up to this time")
	cmd.Flags().UintVar(&limit, "limit", 0, "maximum number of events; 0 shows all that are kept")
	annotate(cmd.Flags(), zeroAllowedFlag, "limit")
	return cmd
}

func showClusterEvents(response apiclient.Response[api.ClusterEventList]) string {
	elections, starts, crashes := 0, 0, 0
	var rows [][]string
	for _, e := range response.Body.Events {
		switch e.Type {
		case store.LeaderElected:
			elections++
		case store.NodeStarted:
			starts++
			if e.Cause == store.CauseAfterCrash {
				crashes++
			}
		}
		rows = append(rows, []string{e.Time.Local().Format(time.RFC3339), e.Node, describeEvent(e)})
	}
	summary := fmt.Sprintf("%s, %s of nodes, %d after a crash\n\n",
		countOf(elections, "election"), countOf(starts, "start"), crashes)
	return summary + table([]string{"TIME", "NODE", "EVENT"}, rows)
}

// lateStartEvent is the delay from which an event shows the time of the start. A start is recorded only when there is a leader.
const lateStartEvent = 5 * time.Second

// describeEvent describes an event without its time and node.
func describeEvent(e api.ClusterEvent) string {
	switch e.Type {
	case store.LeaderElected:
		text := fmt.Sprintf("became the leader in term %d", e.Term)
		switch {
		case e.Cause == store.CauseTransferred:
			return withReason(fmt.Sprintf("%s: %s transferred leadership", text, e.PreviousLeader), e.Reason)
		case e.PreviousLeader == e.Node && e.Node != "":
			return text + ", after it had lost the leadership"
		case e.Cause == store.CauseLost:
			return fmt.Sprintf("%s: the leader %s was lost", text, e.PreviousLeader)
		}
		return text
	case store.NodeStarted:
		text := "started with version " + e.Version
		if e.PreviousVersion != "" && e.PreviousVersion != e.Version {
			text += " instead of " + e.PreviousVersion
		}
		if !e.StartedAt.IsZero() && e.Time.Sub(e.StartedAt) > lateStartEvent {
			text += " at " + localTime(e.StartedAt)
		}
		switch e.Cause {
		case store.CauseAfterStop:
			return fmt.Sprintf("%s; it was stopped at %s", text, localTime(e.LastSeen))
		case store.CauseAfterCrash:
			return fmt.Sprintf("%s; it had crashed or was killed, and last ran at %s", text, localTime(e.LastSeen))
		}
		return text + " for the first time"
	case store.NodeStopped:
		return "stopped; version " + e.Version
	case store.NodeUnreachable:
		if e.LastSeen.IsZero() {
			return "is unreachable; it has not responded to this leader"
		}
		return "is unreachable; it last responded at " + localTime(e.LastSeen)
	case store.NodeReachable:
		return "is reachable again"
	case store.NodeJoined:
		if e.Cause == store.CauseFormed {
			return "formed the cluster"
		}
		return "joined the cluster"
	case store.BecameVoter:
		return "became a voter"
	case store.LostVote:
		return "lost its vote, because it was unreachable"
	case store.NodeRemoved:
		switch e.Cause {
		case store.CauseOperator:
			return withReason("was removed by an operator", e.Reason)
		case store.CauseAutomatic:
			return withReason("was removed automatically", e.Reason)
		}
		return "was removed"
	case store.Restored:
		return withReason("a snapshot was restored", e.Reason)
	case store.Recovered:
		return "recovered the cluster with 'muster recover'; its former id was " + e.PreviousCluster
	default: // from a newer server
		return withReason(e.Type, e.Reason)
	}
}

func withReason(text, reason string) string {
	if reason == "" {
		return text
	}
	return text + ": " + singleLine(reason)
}
