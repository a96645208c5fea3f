package consensus

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/testutil"
)

// startRafts starts a Raft cluster without sockets, for tests with synctest.
func startRafts(t *testing.T, n int, notify func(i int) chan<- bool) (
	rafts []*raft.Raft, transports []*raft.InmemTransport,
) {
	t.Helper()
	return startRaftsWith(t, n, notify, func(log raft.LogStore) raft.LogStore { return log })
}

// startRaftsWith is like startRafts, with another log store.
func startRaftsWith(t *testing.T, n int, notify func(i int) chan<- bool, wrap func(raft.LogStore) raft.LogStore) (
	rafts []*raft.Raft, transports []*raft.InmemTransport,
) {
	t.Helper()
	var servers raft.Configuration
	for i := range n {
		address, transport := raft.NewInmemTransportWithTimeout(raft.ServerAddress(fmt.Sprint(i)), time.Second)
		transports = append(transports, transport)
		servers.Servers = append(servers.Servers, raft.Server{ID: raft.ServerID(address), Address: address})
	}
	for i, transport := range transports {
		for _, other := range transports {
			transport.Connect(other.LocalAddr(), other)
		}
		config := raft.DefaultConfig()
		config.LocalID, config.Logger = servers.Servers[i].ID, hclog.NewNullLogger()
		config.NotifyCh = notify(i)
		store := raft.NewInmemStore()
		r, err := raft.NewRaft(config, newTestMachine(), wrap(store), store, raft.NewInmemSnapshotStore(), transport)
		if err != nil {
			t.Fatal(err)
		}
		if i == 0 {
			if err := r.BootstrapCluster(servers).Error(); err != nil {
				t.Fatal(err)
			}
		}
		rafts = append(rafts, r)
	}
	return rafts, transports
}

// During a stop, the observations are not received, while nodes become unreachable and leaders change.
func TestRaftNeverWaitsForItsObserver(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var all []*leadership
		rafts, transports := startRafts(t, 3, func(int) chan<- bool {
			all = append(all, newLeadership(&raftNode{}))
			return all[len(all)-1].changes
		})
		for i, r := range rafts {
			all[i].raft.Raft = r
			all[i].observe()
		}
		for range 3 {
			time.Sleep(5 * time.Second)
			for i, r := range rafts {
				if r.State() == raft.Leader {
					transports[i].DisconnectAll()
				}
			}
			time.Sleep(10 * time.Second)
			for _, a := range transports {
				for _, b := range transports {
					a.Connect(b.LocalAddr(), b)
				}
			}
		}
		for _, r := range rafts {
			if err := r.Shutdown().Error(); err != nil { // would block if a goroutine of Raft waited
				t.Error(err)
			}
		}
	})
}

func TestLeadershipFollowsRaft(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := newLeadership(&raftNode{})
		rafts, _ := startRafts(t, 1, func(int) chan<- bool { return l.changes })
		l.raft.Raft = rafts[0]
		l.observe()
		before, changed := l.Leader()
		time.Sleep(time.Minute)
		select {
		case <-l.observations:
		default:
			t.Error("no observation")
		}
		if previous, leader := l.update(); previous != "" || leader != "0" {
			t.Errorf("leader %q after %q, want 0 after none", leader, previous)
		}
		select {
		case <-changed:
		default:
			t.Error("the channel is not closed")
		}
		if now, _ := l.Leader(); before != "" || now != "0" {
			t.Errorf("the leader was %q and is %q, want none and 0", before, now)
		}
		if previous, leader := l.update(); previous != leader {
			t.Errorf("the same leader is reported as a change from %q to %q", previous, leader)
		}
		if err := rafts[0].Shutdown().Error(); err != nil {
			t.Error(err)
		}
	})
}

func TestLeaderIsReadyAfterItHasAppliedTheLog(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(1)
		index := c.commit("before")
		n := c.nodes[0]
		n.stop()
		n.open()
		release := n.machine.hold()
		defer release()
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
		select {
		case <-n.machine.held:
		case <-testContext(t).Done():
			t.Fatal("the log is not being applied")
		}
		testutil.Eventually(t, testTimeout, func() error {
			if !n.IsLeader() {
				return fmt.Errorf("the node is not the leader")
			}
			return nil
		})
		synctest.Wait() // A leader that does not wait for the log has become ready by then.
		if read, err := n.confirmer.confirmAsLeader(t.Context()); err == nil {
			t.Errorf("the leader confirms %d before it has applied %d", read, index)
		}
		release()
		if read, err := n.ReadIndex(testContext(t)); err != nil || read < index {
			t.Errorf("read index %d (%v), want %d", read, err, index)
		}
	})
}

// A task of the leader may set readyTerm while it is being stopped.
func TestFormerLeaderIsNotReady(t *testing.T) {
	t.Parallel()
	m := &Member{leadership: newLeadership(nil), voterManager: &voterManager{}}
	m.leadership.readyTerm.Store(7)
	var meanwhile uint64
	stopTasks := concurrent.Start(t.Context(), func(ctx context.Context) {
		<-ctx.Done()
		meanwhile = m.leadership.readyTerm.Load()
		m.leadership.readyTerm.Store(7)
	})
	m.stopLeading(stopTasks)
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
		observation          raft.Observation
		changed, unreachable bool
	}{
		{resumed, false, false}, {short, false, false}, {resumed, false, false}, {failed, true, true}, {failed, false, true},
		{resumed, true, false}, {resumed, false, false},
		{failed, true, true}, {raft.Observation{Data: raft.LeaderObservation{}}, false, true},
	} {
		if _, changed := unreachable.update(c.observation); changed != c.changed || unreachable["x"] != c.unreachable {
			t.Errorf("observation %d: changed %t, unreachable %t, want %t and %t", i, changed, unreachable["x"], c.changed, c.unreachable)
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
		leader.logs.waitFor(t, `msg="a node does not respond" node=`+away.config.Name)
		w.reconnect()
		leader.logs.waitFor(t, `msg="a node responds again" node=`+away.config.Name)
		if n := len(leader.logs.lines("does not respond")); n != 1 {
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
			if _, ok := old.contactTracker.lastStatus(raft.ServerID(next.RaftID())); !ok {
				return errors.New("the leader has asked no node")
			}
			return nil
		})
		if _, err := old.TransferLeadership(testContext(t), next.config.Name); err != nil {
			t.Fatal(err)
		}
		testutil.Eventually(t, testTimeout, func() error {
			if elapsed := old.sinceResponse(next); elapsed < 5*checkInterval {
				return fmt.Errorf("the former leader has asked %s ago", elapsed)
			}
			return nil
		})
	})
}
