package cluster

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
)

func TestLeaderLogsUnreachableNodesOnce(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		leader := c.leader()
		away := c.others(leader)[0]
		for _, n := range c.others(away) {
			w.Disconnect(away.config.Self.Name, n.config.Self.Name)
		}
		leader.logs.WaitFor(t, `msg="node is unreachable" node=`+away.config.Self.Name)
		w.Reconnect()
		leader.logs.WaitFor(t, `msg="node is reachable again" node=`+away.config.Self.Name)
		if n := len(leader.logs.Lines("node is unreachable")); n != 1 {
			t.Errorf("logged %d times, want 1", n)
		}
		if errs := leader.logs.Lines("level=ERROR"); len(errs) > 0 {
			t.Errorf("errors were logged:\n%s", strings.Join(errs, ""))
		}
	})
}

func TestEventsOnAFollower(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		observer := c.add("replica", func(c *Config) { c.Self.NonVoter = true }).start()
		seen := 0
		want := func(want ...string) {
			t.Helper()
			time.Sleep(10 * time.Second)
			var got []string
			for _, e := range observer.Events()[seen:] {
				if e.Type == api.EventUnreachable {
					e.Reason = ""
				}
				got = append(got, strings.TrimSpace(e.Type+" "+e.Cause+" "+e.Reason))
			}
			if seen += len(got); !slices.Equal(got, want) {
				t.Errorf("the new events are %q, want %q", got, want)
			}
		}
		want("node_started", "node_started", "node_started", "leader_elected", "node_started")

		leader := c.leader()
		leader.AnnounceStop(t.Context())
		leader.StepDown(t.Context())
		leader.stop()
		want("node_stopped", "leader_elected transferred node is shutting down")
		leader.start()
		want("node_started after_stop")

		leader = c.leader()
		leader.stop()
		want("leader_elected lost", "node_unreachable")
		leader.start()
		want("node_started after_crash")

		w.Block("replica", leader.config.Self.Name)
		want("node_unreachable")
		w.Reconnect()
		want("node_reachable")

		c.add("n4").start()
		want("node_started", "node_joined", "became_voter")
		if _, err := observer.RemoveNode(t.Context(), "n4", false, ""); err != nil {
			t.Fatal(err)
		}
		want("node_removed")
		if got := observer.Elections(); got != 2 {
			t.Errorf("the node has counted %d elections, want 2", got)
		}
	})
}
