package cluster

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/fault"
)

func TestProposeOnAnyNode(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		c.leader()
		for _, n := range c.nodes {
			name := n.config.Name
			if result, err := n.Propose(testContext(t), commandOf(name)); err != nil || result != "applied "+name {
				t.Errorf("on %s: result %v, error %v, want the command applied", name, result, err)
			}
		}
		follower := c.others(c.leader())[0]
		if _, err := follower.Propose(testContext(t), Command{Version: 1}); err == nil || fault.IsUnknown(err) {
			t.Errorf("an invalid command from another node: error %v, want an error with a known outcome", err)
		}
		if _, err := follower.ProposeAsLeader(testContext(t), commandOf("x")); !errors.Is(err, fault.ErrNotLeader) {
			t.Errorf("a follower proposed as the leader: error %v, want ErrNotLeader", err)
		}
		if !bytes.Contains([]byte(strings.Join(c.leader().machine.Entries(), ",")), []byte(commandPrefix)) {
			t.Error("the log has no commands")
		}
	})
}
