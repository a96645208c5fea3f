package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/api"
)

// clusterSummary says in sentences whether the cluster works, whether it survives another failure, and what to do if not.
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

// nodeProblem says what is wrong with a node and what to do, or returns "". A new node can replace a lost one only while writes
// are available.
func nodeProblem(n api.Node, writes bool) string {
	condition := n.ID + " is " + n.Health
	if !n.HealthSince.IsZero() {
		condition = fmt.Sprintf("%s has been %s since %s", n.ID, n.Health, localTime(n.HealthSince))
	}
	switch n.Health {
	case api.NodeStopped:
		return condition + ". Start it again."
	case api.NodeUnreachable:
		if n.GossipState == "alive" {
			return fmt.Sprintf("%s. If it runs, check the firewall and its peer address %s. Otherwise start it.", condition, n.Peer)
		}
		if !writes {
			return condition + ". Start it, or check its network."
		}
		return condition + ". Start it, or check its network. If it is lost, replace it with a new node."
	case api.NodeCatchingUp:
		return fmt.Sprintf("%s is catching up. Do not stop another node until it is done.", n.ID)
	default:
		return ""
	}
}

// localTime formats a time in the local time zone, with the date unless it is today.
func localTime(t time.Time) string {
	t = t.Local()
	if t.Format(time.DateOnly) == time.Now().Format(time.DateOnly) {
		return t.Format(time.TimeOnly)
	}
	return t.Format(time.DateTime)
}
