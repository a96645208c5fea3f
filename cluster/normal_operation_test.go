package cluster

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// Operators must not learn to ignore warnings.
func TestNormalOperationLogsNoWarnings(t *testing.T) {
	t.Parallel()
	longLease := func(c *Config) { // A leader that loses its lease on a busy machine rightly logs a warning.
		fastMembership(c)
		c.RaftMultiplier = 4
		c.TuneRaft = func(r *raft.Config) { r.LeaderLeaseTimeout = r.HeartbeatTimeout * 9 / 10 }
	}
	c := startCluster(t, 1, longLease)
	c.nodes[0].keepPorts()
	servers := []string{"n1:voter"}
	for _, name := range []string{"n2", "n3", "n4"} {
		c.add(name, longLease).start().waitForCluster().keepPorts()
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
				t.Errorf("%s: %s", n.config.Name, line)
			}
		}
	}
}

func TestOnlyLastingReasonsForWaitingAreLogged(t *testing.T) {
	t.Parallel()
	f := reasonFilter{start: time.Now()}
	alone, voted := waitingError{errors.New("alone")}, waitingError{errors.New("voted")}
	for _, step := range []struct {
		second int
		reason error
		want   bool
	}{
		{0, alone, false}, {5, alone, true}, {6, alone, false},
		{60, voted, false}, {61, voted, false}, {63, voted, true}, {64, errors.New("refused"), true},
	} {
		if got := f.shouldLog(step.reason, f.start.Add(time.Duration(step.second)*time.Second)); got != step.want {
			t.Errorf("%+v: got %t", step, got)
		}
	}
}

func TestWaitForTheClusterDoesNotCountAsFailingWrites(t *testing.T) {
	t.Parallel()
	n := newTestNode(t, "n1").open()
	started := time.Now().Add(-time.Hour)
	w := routeWatcher{member: n.Member, failing: started}
	w.log(leaderView{noWrites: errors.New("no leader")})
	if !w.failing.After(started) {
		t.Error("the first election will be logged as an outage")
	}
}
