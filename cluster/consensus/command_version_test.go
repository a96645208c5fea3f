package consensus

import (
	"errors"
	"fmt"
	"testing"

	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/internal/testutil"
)

// supporting sets the command version of a node.
func supporting(version int) func(*Config) {
	return func(c *Config) { c.CommandVersion = version }
}

// waitForCommands waits until all nodes support a command version.
func (c *testCluster) waitForCommands(want int) {
	c.t.Helper()
	testutil.Eventually(c.t, testTimeout, func() error {
		if got := c.leader().contactTracker.supportedCommands(); got != want {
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
			n.config.CommandVersion = version
			n.start()
		}
		restart(c.nodes[0], 6)
		restart(c.nodes[1], 6)
		c.waitForCommands(5)
		restart(c.nodes[2], 6)
		c.waitForCommands(6)
		c.nodes[2].stop() // It still counts.
		c.waitForCommands(6)
		c.nodes[2].config.CommandVersion = 5
		c.nodes[2].start()
		c.waitForCommands(5)
	})
}

func TestLeaderRefusesItsOwnCommandThatIsTooNew(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		leader := w.startCluster(1, supporting(2)).leader()
		_, err := leader.Propose(testContext(t), EncodedCommand{Data: []byte("x"), Version: 3})
		if !errors.Is(err, fault.ErrNodeTooOld) || fault.IsUnknown(err) {
			t.Errorf("error %v, want ErrNodeTooOld with a known outcome", err)
		}
	})
}

// The leader of this test takes every command for version 1, as an older binary does with new fields.
func TestFollowerDoesNotForwardACommandThatIsTooNew(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3, supporting(2))
		follower := c.others(c.leader())[0]
		if _, err := follower.Propose(testContext(t), EncodedCommand{Data: []byte("x"), Version: 3}); !errors.Is(err, fault.ErrNodeTooOld) {
			t.Errorf("error %v, want ErrNodeTooOld", err)
		}
	})
}
