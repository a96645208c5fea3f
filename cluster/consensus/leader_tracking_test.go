package consensus

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/clustertest"
)

// startRafts starts a Raft cluster without sockets, for tests with synctest.
func startRafts(t *testing.T, n int) (
	rafts []*raft.Raft, transports []*raft.InmemTransport,
) {
	t.Helper()
	return startRaftsWith(t, n, func(log raft.LogStore) raft.LogStore { return log })
}

// startRaftsWith is like startRafts, with another log store.
func startRaftsWith(t *testing.T, n int, wrap func(raft.LogStore) raft.LogStore) (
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
		store := raft.NewInmemStore()
		r, err := raft.NewRaft(config, clustertest.NewMachine(), wrap(store), store,
			raft.NewInmemSnapshotStore(), transport)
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
		rafts, transports := startRafts(t, 3)
		for _, r := range rafts {
			n := bareNode()
			n.raft = r
			n.observeLeader()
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
		l := bareNode()
		l.id = "0"
		rafts, _ := startRafts(t, 1)
		l.raft = rafts[0]
		l.observeLeader()
		before, changed := l.Leader()
		time.Sleep(time.Minute)
		select {
		case <-l.observations:
		default:
			t.Error("no observation")
		}
		l.updateLeader()
		select {
		case <-changed:
		default:
			t.Error("the channel is not closed")
		}
		if now, _ := l.Leader(); before != "" || now != "0" {
			t.Errorf("the leader was %q and is %q, want none and 0", before, now)
		}
		_, changed = l.Leader()
		l.updateLeader()
		if _, again := l.Leader(); again != changed {
			t.Error("the same leader is reported as a change")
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
		release := n.machine.Hold()
		defer release()
		n.run()
		select {
		case <-n.machine.Held:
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
		if read, err := n.confirmAsLeader(t.Context()); err == nil {
			t.Errorf("the leader confirms %d before it has applied %d", read, index)
		}
		release()
		if read, err := n.ReadIndex(testContext(t)); err != nil || read < index {
			t.Errorf("read index %d (%v), want %d", read, err, index)
		}
	})
}

func TestFormerLeaderIsNotReady(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		_, former, _ := w.settledCluster(3)
		if _, err := former.TransferToAny(testContext(t), "test"); err != nil || former.ReadyTerm() != 0 {
			t.Errorf("after a transfer (%v), the former leader is ready in term %d", err, former.ReadyTerm())
		}
	})
}
