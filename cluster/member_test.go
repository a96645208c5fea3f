package cluster

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/goleak"

	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/clustertest"
)

// breakStart makes a start fail.
func breakStart(t *testing.T, w *testNetwork, cause string, c *Config) {
	t.Helper()
	var err error
	switch cause {
	case "the directory of Raft":
		err = os.WriteFile(filepath.Join(c.DataDir, "raft"), nil, 0o600)
	case "the identity":
		err = os.WriteFile(filepath.Join(c.DataDir, "node.json"), []byte("{"), 0o600)
	case "the peer port":
		c.PeerAddr = w.listenUnresponsive()
	case "the gossip port":
		c.Gossip.Listen = w.listenUnresponsive()
	case "the log":
		c.Raft.Machine.Apply(&raft.Log{Index: 7}) // more than the log has
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestFailedStartReleasesEverything(t *testing.T) {
	for _, c := range []struct {
		cause, message string
		permanent      bool
	}{
		{"the directory of Raft", "create Raft directory", true},
		{"the identity", "is corrupted", true},
		{"the peer port", "listen on peer port", false},
		{"the gossip port", "open gossip port", false},
		{"the log", "no entries", false},
	} {
		t.Run(c.cause, func(t *testing.T) {
			defer goleak.VerifyNone(t, ignoredGoroutines(goleak.IgnoreCurrent())...)
			w := loopback(t)
			n := w.newNode("n1")
			config := n.config
			config.Raft.Machine, config.Log = clustertest.NewMachine(), n.logs.Logger()
			breakStart(t, w, c.cause, &config)
			m, err := New(t.Context(), config)
			if err == nil {
				err = m.Start()
				if err := m.Close(t.Context()); err != nil {
					t.Errorf("close: %v", err)
				}
			}
			if err == nil || !strings.Contains(err.Error(), c.message) {
				t.Fatalf("error %v, want %q", err, c.message)
			}
			if !c.permanent {
				n.start().waitForCluster() // The files are free again.
				n.stop()
			}
		})
	}
}

func TestCloseBeforeStart(t *testing.T) {
	defer goleak.VerifyNone(t, ignoredGoroutines(goleak.IgnoreCurrent())...)
	w := loopback(t)
	n := w.newNode("n1").open()
	conn := dial(t, peer.TCP{}, n.PeerAddr())
	if _, err := conn.Write([]byte("PRI")); err != nil {
		t.Fatal(err)
	}
	n.stop()
	n.open()
	n.stop()
}

func TestCloseLeavesNoGoroutines(t *testing.T) {
	defer goleak.VerifyNone(t, ignoredGoroutines(goleak.IgnoreCurrent())...)
	w := loopback(t)
	c := w.startCluster(3)
	c.commit("x")
	leader := c.leader()
	for _, n := range c.nodes {
		testutil.Eventually(t, testTimeout, func() error {
			_, err := n.ReadIndex(t.Context())
			return err
		})
	}
	for _, sent := range []string{"", "P", "R\x05"} { // incomplete preambles
		if _, err := dial(t, peer.TCP{}, leader.PeerAddr()).Write([]byte(sent)); err != nil {
			t.Error(err)
		}
	}
	for _, n := range append(c.others(leader), leader) { // the leader last, without a quorum
		n.stop()
		n.open() // The files are free again.
		n.stop()
	}
}

// Calls during a stop return errors. They do not block or panic.
func TestCloseDuringCalls(t *testing.T) {
	defer goleak.VerifyNone(t, ignoredGoroutines(goleak.IgnoreCurrent())...)
	w := loopback(t)
	c := w.startCluster(2)
	leader := c.leader()
	other := c.others(leader)[0]
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	calls := []func(*testNode){
		func(n *testNode) { _, _ = n.ReadIndex(ctx) },
		func(n *testNode) { _, _ = n.tryCommit(ctx, "x") },
		func(n *testNode) { _, _ = n.Call(ctx, other.RaftID(), "read-index", nil) },
		func(n *testNode) { _, _ = n.Call(ctx, leader.RaftID(), "status", nil) },
		func(n *testNode) { _ = n.Describe(ctx).Nodes },
		func(n *testNode) {
			_, _ = n.Age()
			_, _ = n.WriteError(), n.FollowError()
			_ = n.GossipAddr()
			_ = n.LeaderURL()
		},
	}
	for _, n := range c.nodes {
		for _, call := range calls {
			go func() {
				for ctx.Err() == nil {
					call(n)
					time.Sleep(100 * time.Microsecond) // Raft needs the CPU too.
				}
				done <- struct{}{}
			}()
		}
	}
	for _, n := range []*testNode{leader, other} {
		before := n.machine.Applied()
		testutil.Eventually(t, testTimeout, func() error {
			if n.machine.Applied() < before+3 && n == leader {
				return errors.New("no entry was applied")
			}
			return nil
		})
		n.stop()
	}
	cancel()
	for range len(c.nodes) * len(calls) {
		select {
		case <-done:
		case <-time.After(testTimeout):
			t.Fatal("a call blocks")
		}
	}
}

// The kernel of a machine accepts packets even if the process is paused.
func TestCloseDoesNotWaitForAnUnresponsiveNode(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(1)
		leader := c.leader()
		paused := peer.Member{RaftID: "paused", PeerAddr: w.listenUnresponsive()}
		if err := leader.ChangeMember(t.Context(), raft.AddNonvoter, paused); err != nil {
			t.Fatal(err)
		}
		c.commit("x") // The notifier sends it to the paused node.
		calling := make(chan error, 1)
		go func() {
			_, err := leader.Call(context.Background(), "paused", "status", nil)
			calling <- err
		}()
		time.Sleep(100 * time.Millisecond)
		began := time.Now()
		leader.stop()
		if took := time.Since(began); took > 6*time.Second { // The timeout of Raft is 10 s.
			t.Errorf("the stop took %v, want at most 6s", took)
		}
		select {
		case err := <-calling:
			if err == nil {
				t.Error("the paused node responded")
			}
		case <-time.After(testTimeout):
			t.Error("the call still waits")
		}
	})
}

func TestCloseDoesNotWaitForUnresponsiveJoinAddresses(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		unresponsive := w.listenUnresponsive()
		n := w.newNode("n1", func(c *Config) { c.Gossip.Join = []string{unresponsive, unresponsive, unresponsive} })
		n.start().waitForCluster()
		began := time.Now()
		n.stop()
		if took := time.Since(began); took > 6*time.Second { // The timeout of memberlist is 10 s.
			t.Errorf("the stop took %v, want at most 6s", took)
		}
	})
}
