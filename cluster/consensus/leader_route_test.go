package consensus

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/testutil"
)

// waitForError waits until an error of a node contains all strings.
func (n *testNode) waitForError(of func() error, texts ...string) {
	n.t.Helper()
	testutil.Eventually(n.t, testTimeout, func() error {
		err := of()
		for _, text := range texts {
			if err == nil || !strings.Contains(err.Error(), text) {
				return fmt.Errorf("%s: the error %v does not contain %q", n.config.Name, err, text)
			}
		}
		return nil
	})
}

// The third node reaches both, so the leader stays the leader.
func TestNodeWithoutAConnectionToTheLeaderUsesAnotherNode(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		leader := c.leader()
		cutOff, between := c.others(leader)[0], c.others(leader)[1]
		term := leader.Term()
		w.Disconnect(cutOff.config.Name, leader.config.Name)
		cutOff.waitForError(cutOff.FollowError, "cannot reach leader "+leader.config.Name, leader.PeerAddr(),
			"through "+between.config.Name)
		if err := cutOff.FollowError(); !errors.Is(err, fault.ErrNotReady) || errors.Is(err, fault.ErrNoLeader) {
			t.Errorf("the node does not follow a leader: %v", err)
		}
		if err := cutOff.WriteError(); err != nil {
			t.Errorf("writes are said to fail: %v", err)
		}
		if got := cutOff.peers.NameOf(cutOff.KnownLeader()); got != leader.config.Name {
			t.Errorf("the leader is said to be %q, want %q", got, leader.config.Name)
		}
		if !cutOff.Status().MissesWrites {
			t.Error("the status does not say that the node misses writes")
		}
		cutOff.logs.WaitFor(t, "cannot reach leader "+leader.config.Name)
		if lines := cutOff.logs.Lines("election"); len(lines) > 0 && !strings.Contains(lines[0], "part=raft") {
			t.Errorf("the node speaks of an election: %s", lines)
		}

		read, err := cutOff.ReadIndex(testContext(t))
		if err != nil || cutOff.machine.Applied() < read {
			t.Errorf("nothing was written, but a read waits for index %d: %v", read, err)
		}
		result, err := cutOff.Propose(testContext(t), EncodedCommand{Data: []byte("x"), Version: 1})
		if err != nil || result != "applied x" {
			t.Errorf("the write returned %v, %v, want applied x", result, err)
		}
		if read, err = cutOff.ReadIndex(testContext(t)); err != nil || cutOff.machine.Applied() >= read {
			t.Errorf("a read would miss the write: index %d, %v", read, err)
		}
		if !leader.IsLeader() || leader.Term() != term {
			t.Errorf("the leader has changed: term %d instead of %d", leader.Term(), term)
		}

		w.Reconnect()
		if c.leader() != leader || leader.Term() != term {
			t.Error("the leader has changed after the repair")
		}
		if err := cutOff.machine.WaitForIndex(testContext(t), read); err != nil {
			t.Error(err)
		}
		cutOff.logs.WaitFor(t, "connectivity to leader restored")
	})
}

// A firewall stops the connections between the leader and another node in one direction only.
func TestFirewallBetweenTheLeaderAndAnotherNode(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		leader := c.leader()
		other, between := c.others(leader)[0], c.others(leader)[1]
		write := func(data string) {
			t.Helper()
			if _, err := other.Propose(testContext(t), EncodedCommand{Data: []byte(data), Version: 1}); err != nil {
				t.Errorf("write %s: %v", data, err)
			}
		}
		leaderFault := func() error { return errors.New(other.LeaderFault()) }

		w.Block(other.config.Name, leader.config.Name)
		other.waitForError(leaderFault, "the leader can reach this node", "through "+between.config.Name)
		write("x")
		if err := other.FollowError(); err != nil {
			t.Errorf("the node receives new writes, but says: %v", err)
		}
		w.Reconnect()
		testutil.Eventually(t, testTimeout, func() error {
			if text := other.LeaderFault(); text != "" {
				return errors.New(text)
			}
			return nil
		})

		w.Block(leader.config.Name, other.config.Name)
		other.waitForError(other.FollowError, "not receiving new writes", other.PeerAddr())
		write("y")
	})
}

// During a transfer, the next leader follows nobody while the previous one still leads.
// It must not refuse watches for that.
func TestChangeOfTheLeaderIsNoNetworkFault(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		_, leader, followers := w.settledCluster(3)
		next := followers[0]
		for range 2 { // The time of the first transfer must not count for the second.
			next.follow("")
			time.Sleep(400 * time.Millisecond)
			if err := next.FollowError(); !errors.Is(err, fault.ErrNoLeader) {
				t.Errorf("FollowError returned %v, want ErrNoLeader", err)
			}
			if text := next.LeaderFault(); text != "" {
				t.Errorf("the node says %q, want no fault", text)
			}
			next.follow(leader.RaftID())
			time.Sleep(time.Second)
		}
	})
}

// A node that sends its own requests through another node does not pass on the requests that it relays in the same way.
// Otherwise requests could go in circles.
func TestRequestPassesOneOtherNodeAtMost(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		leader := c.leader()
		cutOff, between := c.others(leader)[0], c.others(leader)[1]
		w.Disconnect(cutOff.config.Name, leader.config.Name)
		cutOff.waitForError(cutOff.FollowError, "through "+between.config.Name)
		request := relayed{name: string(callLeaderIndex)}
		if _, err := callRelay.Call(testContext(t), between.peers, cutOff.RaftID(), request); !errors.Is(err,
			fault.ErrNotLeader) {
			t.Errorf("a node without a connection to the leader returned %v, want ErrNotLeader", err)
		}
		if _, err := callRelay.Call(testContext(t), cutOff.peers, between.RaftID(), request); err != nil {
			t.Errorf("a node with a connection to the leader returned %v, want the leader's response", err)
		}
	})
}

// The other node has had contact with the leader after the check began.
// That does not show that the leader is still running.
func TestLeaderThatStopsDuringACheckIsNotReachedThroughAnotherNode(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		leader := c.leader()
		follower, other := c.others(leader)[0], c.others(leader)[1]
		watcher := routeWatcher{Node: follower.Node}

		w.Block(follower.config.Name, leader.config.Name)
		time.Sleep(time.Millisecond) // The follower notices the closed connection, so its request waits for a new one.
		time.AfterFunc(900*time.Millisecond, func() { w.Disconnect(other.config.Name, leader.config.Name) })
		follower.peers.Ask(t.Context(), leader.RaftID())
		if _, ok := watcher.check(t.Context(), leader.RaftID()); ok {
			t.Fatal("the first check has a result, want none")
		}
		if view, _ := watcher.check(t.Context(), leader.RaftID()); view.via != "" {
			t.Errorf("requests go through %s, want no way to the leader", view.via)
		}
	})
}

func TestChooseRoute(t *testing.T) {
	t.Parallel()
	asked := time.Now()
	failing := asked.Add(-time.Second)
	const recent, old = 100 * time.Millisecond, 2 * time.Second
	for _, c := range []struct {
		name     string
		statuses map[string]peer.RaftStatus
		want     route
	}{
		{name: "nobody responds"},
		{
			name:     "the other nodes have not noticed yet that the leader is lost",
			statuses: map[string]peer.RaftStatus{"b": {Leader: "a", Term: 1, LastContact: old}},
		},
		{
			name:     "another node has contact with the leader",
			statuses: map[string]peer.RaftStatus{"b": {Leader: "a", Term: 1, LastContact: recent}},
			want:     route{leader: "a", via: "b"},
		},
		{
			name: "the leader responds",
			statuses: map[string]peer.RaftStatus{
				"a": {State: api.StateLeader, Leader: "a", Term: 1}, "b": {Leader: "a", Term: 1, LastContact: recent},
			},
			want: route{leader: "a"},
		},
		{
			name: "the previous leader does not know its successor",
			statuses: map[string]peer.RaftStatus{
				"a": {State: api.StateLeader, Leader: "a", Term: 1}, "b": {Leader: "c", Term: 2, LastContact: recent},
			},
			want: route{leader: "c", via: "b"},
		},
		{
			name:     "this node was the leader until now",
			statuses: map[string]peer.RaftStatus{"b": {Leader: "self", Term: 1, LastContact: recent}},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			var members peer.View
			for id, status := range c.statuses {
				members = append(members, peer.Entry{
					RaftID: id, Status: peer.Status{RaftStatus: status}, RespondedAt: asked,
				})
			}
			if got := chooseRoute(members, "self", failing); got != c.want {
				t.Errorf("the route is %+v, want %+v", got, c.want)
			}
		})
	}
}

func TestWaitForTheClusterDoesNotCountAsFailingWrites(t *testing.T) {
	t.Parallel()
	w := &routeWatcher{Node: bareNode()}
	started := time.Now().Add(-time.Hour)
	w.failing = started
	w.logView(leaderView{noWrites: errors.New("no leader")})
	if !w.failing.After(started) {
		t.Error("the first election will be logged as an outage")
	}
}
