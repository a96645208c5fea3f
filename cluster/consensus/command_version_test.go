package consensus

import (
	"errors"
	"testing"

	"github.com/musterhq/muster/api/fault"
)

// supporting sets the command version of a node.
func supporting(version int) func(*testConfig) {
	return func(c *testConfig) { c.CommandVersion = version }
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
		if _, err := follower.Propose(testContext(t), EncodedCommand{Data: []byte("x"), Version: 3}); !errors.Is(err,
			fault.ErrNodeTooOld) {
			t.Errorf("error %v, want ErrNodeTooOld", err)
		}
	})
}
