package clusteradmin

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
)

// completeNode completes the argument NODE, with the Raft ids of nodes that have the same name.
func completeNode(p *cli.Program) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cli.NoFileCompletion
		}
		return p.Complete(cmd, func(ctx context.Context, client *apiclient.Client) (names []string) {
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
		}), cli.NoFileCompletion
	}
}

// Cluster returns the command 'muster cluster'.
func Cluster(p *cli.Program) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cluster",
		Short: "Show the cluster's nodes and Raft state",
		Args:  cli.ExactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return cli.Send(cmd.Context(), p, apiclient.GetCluster(), showCluster)
		},
	}
	cmd.AddCommand(clusterEvents(p), clusterInit(p), clusterTransfer(p), clusterRemove(p))
	return cmd
}

func showCluster(response apiclient.Response[api.Cluster]) string {
	c := response.Body
	if c.ID == "" {
		return c.Writes.Reason + "\n" // The reason says what the node waits for.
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
	return summary + cli.Table(header, rows)
}

func clusterInit(p *cli.Program) *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use:   "init",
		Short: "Bootstrap a new cluster from the nodes that are waiting to form one",
		Long: `Bootstrap a new, empty cluster now, regardless of --bootstrap-expect. You can send the command to any
node that is waiting to form a cluster. The new cluster consists of the waiting nodes that have discovered each other.
Read replicas join afterwards.

To protect your data, the command fails if any of these nodes knows of an existing cluster. In that case, start the
existing cluster's nodes instead. If a majority of them is permanently lost, use 'muster recover'. Use --force only if
all of the existing cluster's data is lost.`,
		Example: `  muster cluster init --addr http://10.0.0.1:7300`,
		Args:    cli.ExactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return cli.Send(cmd.Context(), p, apiclient.InitCluster(force), showInit)
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "form a new cluster even if the nodes have seen an existing one")
	return cmd
}

func showInit(response apiclient.Response[api.InitClusterResponse]) string {
	return fmt.Sprintf("%s formed new cluster %s; any other nodes will join automatically\n",
		strings.Join(response.Body.Voters, ", "), response.Body.ID)
}

// ambiguousNames returns the names that stand for more than one node.
// Commands need the Raft ids of these nodes.
func ambiguousNames(nodes []api.Node) map[string]bool {
	seen := map[string]bool{}
	ambiguous := map[string]bool{}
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

func clusterTransfer(p *cli.Program) *cobra.Command {
	return &cobra.Command{
		Use:   "transfer [NODE]",
		Short: "Transfer leadership to another node",
		Long: `Transfer leadership to NODE, or to any other node if NODE is omitted. NODE is a node name, as shown by
'muster cluster', or a Raft ID.`,
		Example: `  muster cluster transfer
  muster cluster transfer n2`,
		Args:              cli.OptionalArgs("NODE"),
		ValidArgsFunction: completeNode(p),
		RunE: func(cmd *cobra.Command, args []string) error {
			return cli.Send(cmd.Context(), p, apiclient.TransferLeadership(cmp.Or(args...)), showTransfer)
		},
	}
}

func showTransfer(response apiclient.Response[api.TransferResponse]) string {
	return fmt.Sprintf("%s is now the leader\n", response.Body.Leader)
}

func clusterRemove(p *cli.Program) *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use:   "remove NODE",
		Short: "Remove a node from the cluster permanently",
		Long: `Remove a node from the cluster permanently. NODE is a node name, as shown by 'muster cluster', or a Raft
ID. A removed node can rejoin only with an empty data directory. The command fails if the name matches several nodes,
or if the cluster would lose quorum.`,
		Example: `  muster cluster remove n4
  muster cluster remove 01J9ZC0V5T8Q3M2W7X6Y4R1KDN`,
		Args:              cli.ExactArgs("NODE"),
		ValidArgsFunction: completeNode(p),
		RunE: func(cmd *cobra.Command, args []string) error {
			return cli.Send(cmd.Context(), p, apiclient.RemoveNode(args[0], force), showRemoval)
		},
	}
	cmd.Flags().BoolVar(&force, "force", false,
		"remove the node even if the cluster would lose quorum and stop accepting writes")
	return cmd
}

func showRemoval(response apiclient.Response[api.RemoveNodeResponse]) string {
	return fmt.Sprintf("removed %s (%s)\n", response.Body.ID, response.Body.RaftID)
}

// clusterSummary says in sentences whether the cluster works, whether it survives another failure,
// and what to do if not.
func clusterSummary(c api.Cluster) string {
	const minVotersToSurviveFailure = 3
	var voters int
	var problems []string
	for _, n := range c.Nodes {
		if n.Role == "voter" {
			voters++
		}
		if problem := nodeProblem(n, c.Writes.Available); problem != "" {
			problems = append(problems, problem)
		}
	}

	lacksLeader := c.ID != "" && c.Leader == ""
	var first string
	switch {
	case !c.Writes.Available && lacksLeader:
		first = fmt.Sprintf("This node has had no leader since %s. Writes are failing: %s.",
			cli.LocalTime(c.LeaderSince), c.Writes.Reason)
	case !c.Writes.Available:
		first = fmt.Sprintf("Writes through this node are failing: %s.", c.Writes.Reason)
	case c.FailureTolerance == 1:
		first = "The cluster is available and can tolerate 1 more node failure."
	case c.FailureTolerance > 1:
		first = fmt.Sprintf("The cluster is available and can tolerate %d more node failures.", c.FailureTolerance)
	case len(problems) > 0 || voters >= minVotersToSurviveFailure:
		first = "The cluster is available but cannot tolerate another node failure."
	default:
		first = fmt.Sprintf("The cluster is available but cannot tolerate a node failure: "+
			"it has %s, and fault tolerance requires at least %d.",
			cli.CountOf(voters, "voter"), minVotersToSurviveFailure)
	}
	if c.Writes.Available && c.Writes.Reason != "" {
		problems = append(problems, strings.TrimSuffix(c.Writes.Reason, ".")+".")
	}
	return strings.Join(append([]string{first}, problems...), "\n")
}

// nodeProblem says what is wrong with a node and what to do, or returns "". A new node can replace
// a lost one only while writes are available.
func nodeProblem(n api.Node, writesAvailable bool) string {
	condition := n.ID + " is " + n.Health
	if !n.HealthSince.IsZero() {
		condition = fmt.Sprintf("%s has been %s since %s", n.ID, n.Health, cli.LocalTime(n.HealthSince))
	}
	switch n.Health {
	case api.NodeStopped:
		return condition + ". Restart it."
	case api.NodeUnreachable:
		condition += ". Start it, or check the firewall and its peer address " + n.Peer + "."
		if !writesAvailable {
			return condition
		}
		return condition + " If it is permanently lost, replace it with a new node."
	case api.NodeUnhealthy:
		return fmt.Sprintf("%s is unhealthy: %s.", n.ID, n.Problem)
	case api.NodeCatchingUp:
		return fmt.Sprintf("%s is catching up. Do not stop another node until it is done.", n.ID)
	default:
		return ""
	}
}
