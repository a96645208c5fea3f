package cluster

import (
	"fmt"
	"testing"

	"github.com/musterhq/muster/internal/testutil"
)

// waitForCommands waits until all nodes support a command version.
func (c *testCluster) waitForCommands(want int) {
	c.t.Helper()
	testutil.Eventually(c.t, testTimeout, func() error {
		if got := c.leader().SupportedCommands(); got != want {
			return fmt.Errorf("all nodes support command version %d, want %d", got, want)
		}
		return nil
	})
}

func TestCommandVersionRisesWhenAllNodesSupportIt(t *testing.T) {
	needAddressChanges(t)
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3, supporting(5))
		c.waitForCommands(5)
		restart := func(n *testNode, version int) {
			n.stop()
			n.config.Self.CommandVersion = version
			n.start()
		}
		restart(c.nodes[0], 6)
		restart(c.nodes[1], 6)
		c.waitForCommands(5)
		restart(c.nodes[2], 6)
		c.waitForCommands(6)
		c.nodes[2].stop() // The version of a stopped node still counts.
		c.waitForCommands(6)
		c.nodes[2].config.Self.CommandVersion = 5
		c.nodes[2].start()
		c.waitForCommands(5)
	})
}

// supporting sets the command version of a node.
func supporting(version int) func(*Config) {
	return func(c *Config) { c.Self.CommandVersion = version }
}
