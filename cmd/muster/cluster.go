package main

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client/apiclient"
)

func (p *program) cluster() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cluster",
		Short: "Show the nodes of the cluster and the state of Raft",
		Args:  exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return send(cmd.Context(), p, apiclient.GetCluster(), showCluster)
		},
	}
	cmd.AddCommand(p.clusterEvents(), p.clusterInit(), p.clusterTransfer(), p.clusterRemove())
	return cmd
}

func showCluster(response apiclient.Response[api.Cluster]) string {
	c := response.Body
	if c.ID == "" {
		return c.Writes.Reason + "\n" // It says what the node waits for.
	}
	summary := fmt.Sprintf("%s\n\ncluster %s, leader %s, term %d, commit index %d\n\n", clusterSummary(c),
		c.ID, cmp.Or(c.Leader, "none"), c.Term, c.CommitIndex)
	var rows [][]string
	for _, n := range c.Nodes {
		lastContact := ""
		if n.LastContact != nil {
			lastContact = time.Duration(*n.LastContact).Round(time.Millisecond).String()
		}
		rows = append(rows, []string{
			n.ID, n.State, n.Role, n.Health, strconv.FormatUint(n.AppliedIndex, 10), lastContact,
			n.HTTP, n.Peer, n.Gossip, n.Zone, n.Version,
		})
	}
	header := []string{
		"NODE", "STATE", "ROLE", "HEALTH", "APPLIED", "LAST CONTACT", "HTTP", "PEER", "GOSSIP", "ZONE", "VERSION",
	}
	if len(ambiguousNames(c.Nodes)) > 0 {
		header = append(header, "RAFT ID")
		for i, n := range c.Nodes {
			rows[i] = append(rows[i], n.RaftID)
		}
	}
	return summary + table(header, rows)
}

func (p *program) clusterInit() *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use:   "init",
		Short: "Form a new cluster of the nodes that wait for one",
		Long: `Form a new, empty cluster of the nodes that wait for one and have found each other, whatever --bootstrap-expect says. It
can be sent to any of them. Read replicas join afterwards.

The command is refused if one of the nodes has seen a cluster, because that cluster may have data: start its nodes
instead, or use 'muster recover' if most of them are lost. Use --force only if all its data is lost.`,
		Example: `  muster cluster init --addr http://10.0.0.1:7300`,
		Args:    exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return send(cmd.Context(), p, apiclient.InitCluster(force), showInit)
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "form a new cluster even if the nodes have seen another one")
	return cmd
}

func showInit(response apiclient.Response[api.InitClusterResponse]) string {
	return fmt.Sprintf("%s formed the new cluster %s\n", strings.Join(response.Body.Voters, ", "), response.Body.ID)
}

// ambiguousNames returns the names that stand for more than one node. Commands need the Raft ids of these nodes.
func ambiguousNames(nodes []api.Node) map[string]bool {
	seen, ambiguous := map[string]bool{}, map[string]bool{}
	for _, n := range nodes {
		for _, name := range []string{n.ID, n.RaftID} {
			if seen[name] {
				ambiguous[name] = true
			}
			seen[name] = true
		}
	}
	return ambiguous
}

func (p *program) clusterTransfer() *cobra.Command {
	return &cobra.Command{
		Use:   "transfer [NODE]",
		Short: "Transfer leadership to a node, or to any node",
		Long:  `Transfer leadership to a node, or to any node. NODE is its name, as 'muster cluster' shows it, or its Raft id.`,
		Example: `  muster cluster transfer
  muster cluster transfer n2`,
		Args:              optionalArgs("NODE"),
		ValidArgsFunction: p.completeNode,
		RunE: func(cmd *cobra.Command, args []string) error {
			return send(cmd.Context(), p, apiclient.TransferLeadership(cmp.Or(args...)), showTransfer)
		},
	}
}

func showTransfer(response apiclient.Response[api.TransferResponse]) string {
	return fmt.Sprintf("%s is now the leader\n", response.Body.Leader)
}

func (p *program) clusterRemove() *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use:   "remove NODE",
		Short: "Remove a node from the cluster permanently",
		Long: `Remove a node from the cluster permanently. NODE is its name, as 'muster cluster' shows it, or its Raft id. To join
again, the node needs an empty data directory. The command is refused if several nodes have the name, or if the cluster
would lose its quorum.`,
		Example: `  muster cluster remove n4
  muster cluster remove 01J9ZC0V5T8Q3M2W7X6Y4R1KDN`,
		Args:              exactArgs("NODE"),
		ValidArgsFunction: p.completeNode,
		RunE: func(cmd *cobra.Command, args []string) error {
			return send(cmd.Context(), p, apiclient.RemoveNode(args[0], force), showRemoval)
		},
	}
	cmd.Flags().BoolVar(&force, "force", false,
		"remove the node even if the cluster loses its quorum and stops accepting writes")
	return cmd
}

func showRemoval(response apiclient.Response[api.RemoveNodeResponse]) string {
	return fmt.Sprintf("removed %s (%s)\n", response.Body.ID, response.Body.RaftID)
}

// clusterSummary says in sentences whether the cluster works, whether it survives another failure, and what to do if
// not.
func clusterSummary(c api.Cluster) string {
	voters, problems := 0, []string{}
	for _, n := range c.Nodes {
		if n.Role == "voter" {
			voters++
		}
		if problem := nodeProblem(n, c.Writes.Available); problem != "" {
			problems = append(problems, problem)
		}
	}
	var first string
	switch {
	case !c.Writes.Available && c.ID != "" && c.Leader == "":
		first = fmt.Sprintf("This node has had no leader since %s. Writes fail: %s.", localTime(c.LeaderSince), c.Writes.Reason)
	case !c.Writes.Available:
		first = fmt.Sprintf("Writes through this node fail: %s.", c.Writes.Reason)
	case c.FailureTolerance == 1:
		first = "The cluster works and survives the failure of 1 more node."
	case c.FailureTolerance > 1:
		first = fmt.Sprintf("The cluster works and survives the failure of %d more nodes.", c.FailureTolerance)
	case len(problems) > 0 || voters > 2:
		first = "The cluster works, but does not survive another failure."
	default:
		first = fmt.Sprintf("The cluster works, but does not survive the failure of a node: it has %s, and needs 3 for that.",
			countOf(voters, "voter"))
	}
	if c.Writes.Available && c.Writes.Reason != "" {
		problems = append(problems, strings.TrimSuffix(c.Writes.Reason, ".")+".")
	}
	return strings.Join(append([]string{first}, problems...), "\n")
}

// nodeProblem says what is wrong with a node and what to do, or returns "". A new node can replace a lost one only
// while writes are available.
func nodeProblem(n api.Node, writes bool) string {
	condition := n.ID + " is " + n.Health
	if !n.HealthSince.IsZero() {
		condition = fmt.Sprintf("%s has been %s since %s", n.ID, n.Health, localTime(n.HealthSince))
	}
	switch n.Health {
	case api.NodeStopped:
		return condition + ". Start it again."
	case api.NodeUnreachable:
		condition += ". Start it, or check the firewall and its peer address " + n.Peer + "."
		if !writes {
			return condition
		}
		return condition + " If it is lost, replace it with a new node."
	case api.NodeUnhealthy:
		return fmt.Sprintf("%s is unhealthy: %s.", n.ID, n.Problem)
	case api.NodeCatchingUp:
		return fmt.Sprintf("%s is catching up. Do not stop another node until it is done.", n.ID)
	default:
		return ""
	}
}

func (p *program) clusterEvents() *cobra.Command {
	var since, until string
	var limit uint
	cmd := &cobra.Command{
		Use:   "events",
		Short: "Show elections, starts, stops and failures of nodes",
		Long: `List what happened to the cluster, the latest first: elections, starts and stops of nodes with their versions, nodes that
were unreachable, joined or were removed. The node that responds lists what it has seen since its own start, so ask one that
has kept running. The times are local.`,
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
	summary := fmt.Sprintf("%s, %s of nodes, %d after a crash\n\n",
		countOf(elections, "election"), countOf(starts, "start"), crashes)
	return summary + table([]string{"TIME", "NODE", "EVENT"}, rows)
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
			return text + ", after it had lost the leadership"
		case e.Cause == api.CauseLost:
			return fmt.Sprintf("%s: the leader %s was lost", text, e.PreviousLeader)
		}
		return text
	case api.EventStarted:
		text := "started with version " + e.Version
		if e.PreviousVersion != "" && e.PreviousVersion != e.Version {
			text += " instead of " + e.PreviousVersion
		}
		switch e.Cause {
		case api.CauseAfterStop:
			return fmt.Sprintf("%s; it was stopped at %s", text, localTime(e.LastSeen))
		case api.CauseAfterCrash:
			return fmt.Sprintf("%s; it had announced no stop, and last responded at %s", text, localTime(e.LastSeen))
		}
		return text
	case api.EventStopped:
		return "stopped; version " + e.Version
	case api.EventUnreachable:
		if e.LastSeen.IsZero() {
			return withReason("is unreachable", e.Reason)
		}
		return withReason("is unreachable; it last responded at "+localTime(e.LastSeen), e.Reason)
	case api.EventReachable:
		return "is reachable again"
	case api.EventJoined:
		return "joined the cluster"
	case api.EventBecameVoter:
		return "became a voter"
	case api.EventLostVote:
		return "lost its vote, because it was unreachable"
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
	return text + ": " + singleLine(reason)
}
