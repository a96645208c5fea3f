package cluster

import (
	"errors"
	"testing"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/testutil"
)

func TestVoteErrorOfReplicasAndOfNodesThatLostTheirVote(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(4, func(c *Config) { c.Membership.DeadAfter = 5 * time.Second })
		away := c.others(c.leader())[0]
		testutil.Eventually(t, testTimeout, away.VoteError)
		away.stop()
		c.waitForServers(c.others(away), c.serversWith(away)...)
		away.start()
		time.Sleep(time.Second) // Its own configuration has it as a voter at first.
		if err := away.VoteError(); !errors.Is(err, fault.ErrNotReady) {
			t.Errorf("before its promotion: %v, want ErrNotReady", err)
		}
		testutil.Eventually(t, testTimeout, away.VoteError)
		if got := len(c.leader().Voters()); got != 4 {
			t.Errorf("the node has no error with %d voters, want 4", got)
		}
		if err := c.add("replica", func(c *Config) { c.Self.NonVoter = true }).start().VoteError(); err != nil {
			t.Errorf("a read replica: %v, want no error", err)
		}
	})
}
