package server

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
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

func TestAllNodesKnowWhyTheLeaderHasChanged(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		nodes := network.startCluster()
		for _, n := range nodes {
			awaitEvent(t, nodes[0], "node_started "+n.conf.ID)
		}

		// A new leader by request, and one because the leader stops.
		first, followers := leaderOf(t, nodes)
		if _, err := followers[0].node.TransferLeadership(t.Context(), node.Caller{},
			followers[1].conf.ID); err != nil {
			t.Fatal(err)
		}
		awaitEvent(t, first, "leader_elected "+followers[1].conf.ID+" transferred requested by an operator")
		followers[1].stop()
		awaitEvent(t, first, "node_stopped "+followers[1].conf.ID)
		leader, _ := leaderOf(t, []*testNode{first, followers[0]})
		awaitEvent(t, first, "leader_elected "+leader.conf.ID+" transferred node is shutting down")
		awaitEvent(t, followers[0], "leader_elected "+leader.conf.ID+" transferred node is shutting down")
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
				if n := c.Nodes[i]; c.FailureTolerance != tolerance || n.Health != health ||
					n.HealthSince.IsZero() != (health == "healthy") {
					return fmt.Errorf("the failure tolerance is %d, and %s is %s since %s", c.FailureTolerance, n.ID,
						n.Health, n.HealthSince)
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
			if log := leader.log.String() + followers[1].log.String(); !strings.Contains(log, "node shut down") {
				return fmt.Errorf("the stop is not in the log:\n%s", log)
			}
			return nil
		})
		if _, err := followers[1].node.RemoveNode(t.Context(), node.Caller{UserAgent: "curl", Address: "10.0.0.9"},
			name, false); err != nil {
			t.Fatal(err)
		}
		awaitEvent(t, leader, "node_removed "+name)
		if !strings.Contains(leader.log.String(), "requested by curl 10.0.0.9") {
			t.Error("the log does not say who has removed the node")
		}
	})
}

// The leader no longer reads the counters of a removed node, so its callers must go elsewhere.
func TestRemovedNodeRefusesCallReports(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		leader, followers := leaderOf(t, network.startCluster())
		report := func() error {
			calls := []api.CallReport{{From: "web", To: "db", Period: registry.Duration(time.Second), Count: 1}}
			_, err := followers[0].node.Heartbeat(t.Context(), node.Caller{}, api.HeartbeatRequest{Calls: calls})
			return err
		}
		if err := report(); err != nil {
			t.Fatal(err)
		}
		if _, err := leader.node.RemoveNode(t.Context(), node.Caller{}, followers[0].conf.ID, false); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		if err := report(); !errors.Is(err, fault.ErrNotReady) {
			t.Errorf("got %v, want ErrNotReady", err)
		}
	})
}

func (n *testNode) events() []api.ClusterEvent {
	// The node is insecure.
	events, _ := n.node.ClusterEvents(n.t.Context(), node.Caller{}, time.Time{}, time.Time{}, 0)
	return events
}

func TestClusterShowsStateHashesAndElections(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		n := network.startCluster()[0]
		n.register("p1") // There is nothing to compare before the first write.
		testutil.Eventually(t, testTimeout, func() error {
			c, _ := n.node.Cluster(t.Context(), node.Caller{})
			if c.StateCheck == nil || len(c.StateCheck.Nodes) != 3 || c.StateCheck.Index == 0 ||
				c.StateCheck.Time.IsZero() {
				return fmt.Errorf("the state check is %+v", c.StateCheck)
			}
			self, won := n.node.Self(), 0
			for _, node := range c.Nodes {
				won += node.Elections
				if node.StateHash != self.StateHash || node.StateHashIndex != self.AppliedIndex {
					return fmt.Errorf("%+v has another state than %+v", node, self)
				}
			}
			if uint64(won) != c.Elections+1 { // The first leader is not counted.
				return fmt.Errorf("the nodes have won %d of %d elections", won, c.Elections)
			}
			return nil
		})
	})
}
