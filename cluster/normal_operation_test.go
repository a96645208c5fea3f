package cluster

import (
	"slices"
	"strings"
	"testing"
)

// Operators must not learn to ignore warnings.
func TestNormalOperationLogsNoWarnings(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(1)
		servers := []string{"n1:voter"}
		for _, name := range []string{"n2", "n3", "n4"} {
			c.add(name).start().waitForCluster()
			servers = append(servers, name+":voter")
			c.waitForServers(c.nodes, servers...)
		}
		all := slices.Clone(c.nodes)
		for _, n := range all {
			n.StepDown(testContext(t))
			n.stop()
			c.leaderOf(c.others(n)...)
			n.start()
			c.leader()
			for _, n := range c.nodes { // Otherwise the next leader may know no node to which it can transfer the leadership.
				waitForAlive(t, []*gossip{n.gossip}, len(c.nodes))
			}
		}
		if _, err := c.leader().RemoveNode(testContext(t), "n4", false, ""); err != nil {
			t.Fatal(err)
		}
		c.nodes = c.nodes[:3]
		c.waitForServers(c.nodes, servers[:3]...)
		all[3].stop()
		for _, n := range all {
			for _, line := range n.logs.lines("") {
				if strings.Contains(line, "level=WARN") || strings.Contains(line, "level=ERROR") {
					t.Errorf("%s: %s, want no warning or error", n.config.Name, line)
				}
			}
		}
	})
}
