package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/testutil"
)

// A task of the leader may set readyTerm while it is being stopped.
func TestFormerLeaderIsNotReady(t *testing.T) {
	t.Parallel()
	m := &Member{leadership: newLeadership(nil), pilot: &pilot{}}
	m.leadership.readyTerm.Store(7)
	var tasks leaderTasks
	var meanwhile uint64
	tasks.start(t.Context(), func(ctx context.Context) {
		<-ctx.Done()
		meanwhile = m.leadership.readyTerm.Load()
		m.leadership.readyTerm.Store(7)
	})
	m.stopLeading(&tasks)
	if afterwards := m.leadership.readyTerm.Load(); meanwhile != 0 || afterwards != 0 {
		t.Errorf("ready in term %d during the stop, and in term %d after it, want 0 and 0", meanwhile, afterwards)
	}
}

func TestUnreachablePeersAreReportedOnce(t *testing.T) {
	t.Parallel()
	unreachable := unreachablePeers{}
	failed := raft.Observation{Data: raft.FailedHeartbeatObservation{PeerID: "x"}}
	short := raft.Observation{Data: raft.FailedHeartbeatObservation{PeerID: "x", LastContact: time.Now()}}
	resumed := raft.Observation{Data: raft.ResumedHeartbeatObservation{PeerID: "x"}}
	for i, c := range []struct {
		observation raft.Observation
		want        reachability
	}{
		{resumed, unchanged}, {short, unchanged}, {resumed, unchanged}, {failed, becameUnreachable}, {failed, unchanged},
		{resumed, becameReachable}, {resumed, unchanged},
		{failed, becameUnreachable}, {raft.Observation{Data: raft.LeaderObservation{}}, unchanged},
	} {
		if _, got := unreachable.update(c.observation); got != c.want {
			t.Errorf("observation %d: %v, want %v", i, got, c.want)
		}
	}
}

func TestLeaderLogsUnreachableNodesOnce(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		leader := c.leader()
		away := c.others(leader)[0]
		for _, n := range c.others(away) {
			w.disconnect(away.config.Name, n.config.Name)
		}
		leader.logs.waitFor(t, `msg="a node does not answer" node=`+away.config.Name)
		w.reconnect()
		leader.logs.waitFor(t, `msg="a node answers again" node=`+away.config.Name)
		if n := len(leader.logs.lines("does not answer")); n != 1 {
			t.Errorf("logged %d times, want 1", n)
		}
		if errs := leader.logs.lines("level=ERROR"); len(errs) > 0 {
			t.Errorf("errors were logged:\n%s", strings.Join(errs, ""))
		}
	})
}

func TestLeaderTasksEndWithTheLeadership(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		old := c.leader()
		next := c.others(old)[0]
		testutil.Eventually(t, testTimeout, func() error {
			if _, ok := old.contacts.lastStatus(raft.ServerID(next.RaftID())); !ok {
				return errors.New("the leader has asked no node")
			}
			return nil
		})
		if _, err := old.TransferLeadership(testContext(t), next.config.Name); err != nil {
			t.Fatal(err)
		}
		testutil.Eventually(t, testTimeout, func() error {
			if silent := old.sinceAnswer(next); silent < 5*checkInterval {
				return fmt.Errorf("the former leader has asked %s ago", silent)
			}
			return nil
		})
	})
}
