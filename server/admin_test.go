package server

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/store"
)

// awaitEvent waits until a node has an event that begins with a prefix: type, node and cause.
func awaitEvent(t *testing.T, n *testNode, want string) {
	t.Helper()
	testutil.Eventually(t, testTimeout, func() error {
		var found []string
		for _, e := range n.events() {
			found = append(found, strings.Join([]string{e.Type, e.Node, e.Cause, e.Reason}, " "))
		}
		if !slices.ContainsFunc(found, func(e string) bool { return strings.HasPrefix(e, want) }) {
			return fmt.Errorf("%s has no event %q: %q", n.conf.ID, want, found)
		}
		return nil
	})
}

func TestClusterEventsSurviveElectionsAndSnapshots(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		nodes := network.startCluster()
		for _, n := range nodes {
			awaitEvent(t, nodes[0], "node_started "+n.conf.ID+" first_start")
		}

		// A new leader by request, and one because the leader stops.
		first, followers := leaderOf(t, nodes)
		if _, err := followers[0].node.TransferLeadership(t.Context(), node.Caller{}, followers[1].conf.ID); err != nil {
			t.Fatal(err)
		}
		awaitEvent(t, first, "leader_elected "+followers[1].conf.ID+" handed_over an operator has requested it")
		followers[1].stop()
		awaitEvent(t, first, "node_stopped "+followers[1].conf.ID)
		leader, _ := leaderOf(t, []*testNode{first, followers[0]})
		awaitEvent(t, first, "leader_elected "+leader.conf.ID+" handed_over the node is stopping")

		// The stopped node comes back with an empty disk, and gets a snapshot.
		for k := range trailingLogs + 50 {
			leader.register(fmt.Sprint("p", k%10))
			leader.deregister(fmt.Sprint("p", k%10))
		}
		lost := followers[1]
		lost.conf.DataDir += "-new"
		lost.conf.ID = "n4"
		lost.mustStart()
		awaitEvent(t, leader, "node_started n4 first_start")
		awaitEvent(t, lost, "became_voter n4")

		testutil.Eventually(t, testTimeout, func() error {
			want := first.node.Self()
			for _, n := range nodes {
				if got := n.node.Self(); got.AppliedIndex != want.AppliedIndex {
					return fmt.Errorf("%s has applied %d, not %d", n.conf.ID, got.AppliedIndex, want.AppliedIndex)
				} else if got.StateHash != want.StateHash {
					t.Fatalf("%s has another state, want that of %s", n.conf.ID, first.conf.ID)
				}
			}
			return nil
		})
		events := first.events()
		for _, n := range nodes {
			if diff := cmp.Diff(events, n.events()); diff != "" {
				t.Errorf("%s has other events (-want +got):\n%s", n.conf.ID, diff)
			}
		}
		var terms []uint64
		for _, e := range events {
			if e.Type == store.LeaderElected {
				terms = append(terms, e.Term)
			}
		}
		if len(terms) < 3 || len(slices.Compact(slices.Clone(terms))) != len(terms) || terms[0] != first.member.Term() {
			t.Errorf("in term %d, there are leaders of the terms %v, want at least 3 different ones up to this term",
				first.member.Term(), terms)
		}
		if c, _ := first.node.Cluster(t.Context(), node.Caller{}); c.Elections != uint64(len(terms)) {
			t.Errorf("the cluster counts %d elections, want %d", c.Elections, len(terms))
		}
	})
}

func TestClusterTellsFailureTolerance(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		nodes := network.startCluster()
		leader, followers := leaderOf(t, nodes)
		check := func(asked *testNode, tolerance int, health string) {
			t.Helper()
			testutil.Eventually(t, testTimeout, func() error {
				c, _ := asked.node.Cluster(t.Context(), node.Caller{})
				i := slices.IndexFunc(c.Nodes, func(n api.Node) bool { return n.ID == followers[0].conf.ID })
				if n := c.Nodes[i]; c.FailureTolerance != tolerance || n.Health != health || n.HealthSince.IsZero() != (health == "healthy") {
					return fmt.Errorf("the failure tolerance is %d, and %s is %s since %s", c.FailureTolerance, n.ID, n.Health, n.HealthSince)
				}
				return nil
			})
		}
		check(leader, 1, api.NodeHealthy)
		check(followers[1], 1, api.NodeHealthy)
		followers[0].stop()
		check(leader, 0, api.NodeStopped)
		check(followers[1], 0, api.NodeStopped)
		followers[0].mustStart()
		check(followers[1], 1, api.NodeHealthy)
	})
}

func TestStopAndRemovalOfAFollowerAreExplained(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		leader, followers := leaderOf(t, network.startCluster())
		name := followers[0].conf.ID
		awaitEvent(t, leader, "node_started "+name)
		followers[0].stop()
		testutil.Eventually(t, testTimeout, func() error {
			if log := leader.log.String() + followers[1].log.String(); !strings.Contains(log, "a node has stopped") {
				return fmt.Errorf("the stop is not in the log:\n%s", log)
			}
			return nil
		})
		if _, err := followers[1].node.RemoveNode(t.Context(), node.Caller{UserAgent: "curl", Address: "10.0.0.9"}, name, false); err != nil {
			t.Fatal(err)
		}
		awaitEvent(t, leader, "node_removed "+name+" operator requested by curl 10.0.0.9")
	})
}

func (n *testNode) events() []api.ClusterEvent {
	events, _ := n.node.ClusterEvents(n.t.Context(), node.Caller{}, time.Time{}, time.Time{}, 0) // The node is insecure.
	return events
}

func TestClusterShowsStateHashesAndElections(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		n := network.startCluster()[0]
		testutil.Eventually(t, testTimeout, func() error {
			c, _ := n.node.Cluster(t.Context(), node.Caller{})
			if c.StateCheck == nil || len(c.StateCheck.Nodes) != 3 || c.StateCheck.Index == 0 || c.StateCheck.Time.IsZero() {
				return fmt.Errorf("the state check is %+v", c.StateCheck)
			}
			self, won := n.node.Self(), 0
			for _, node := range c.Nodes {
				won += node.Elections
				if node.StateHash != self.StateHash || node.StateHashIndex != self.AppliedIndex {
					return fmt.Errorf("%+v has another state than %+v", node, self)
				}
			}
			if won == 0 || uint64(won) != c.Elections {
				return fmt.Errorf("the nodes have won %d of %d elections", won, c.Elections)
			}
			return nil
		})
	})
}
