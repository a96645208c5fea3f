package cluster

import (
	"slices"
	"strings"
	"testing"
	"time"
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
			n.AnnounceStop(testContext(t))
			n.StepDown(testContext(t))
			n.stop()
			c.leaderOf(c.others(n)...)
			time.Sleep(5 * time.Second)
			n.start()
			c.leader()
		}
		if _, err := c.leader().RemoveNode(testContext(t), "n4", false, ""); err != nil {
			t.Fatal(err)
		}
		c.nodes = c.nodes[:3]
		c.waitForServers(c.nodes, servers[:3]...)
		all[3].stop()
		for _, n := range all {
			for _, line := range n.logs.Lines("") {
				if strings.Contains(line, "level=WARN") || strings.Contains(line, "level=ERROR") {
					t.Errorf("%s: %s, want no warning or error", n.config.Self.Name, line)
				}
			}
		}
	})
}
