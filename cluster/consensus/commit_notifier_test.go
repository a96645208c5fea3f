package consensus

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// Without the notifier, the followers would learn of the commit after the CommitTimeout, which is an hour here.
func TestFollowersLearnOfCommitsImmediately(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3, func(c *testConfig) {
			c.TuneRaft = func(r *raft.Config) {
				r.CommitTimeout = time.Hour
			}
		})
		for _, entry := range []string{"a", "b", "c"} {
			// The slower follower would refuse a notification that overtakes its entry.
			time.AfterFunc(50*time.Millisecond, c.leader().machine.Hold())
			index := c.commit(entry)
			for _, n := range c.nodes {
				if err := n.machine.WaitForIndex(testContext(t), index); err != nil {
					t.Fatalf("%s has not applied %q: %v", n.config.Name, entry, err)
				}
			}
		}
	})
}

func TestFollowerRejectsOutdatedCommitNotification(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(2)
		index := c.commit("a")
		leader := c.leader()
		follower := c.others(leader)[0]
		if err := follower.machine.WaitForIndex(testContext(t), index); err != nil {
			t.Fatal(err)
		}
		for _, a := range []struct {
			name    string
			entry   raft.Log
			success bool
		}{
			{"current term", raft.Log{Index: index, Term: leader.Term()}, true},
			{"earlier term", raft.Log{Index: index, Term: leader.Term() - 1}, false},
			{"unknown entry", raft.Log{Index: index + 1000, Term: leader.Term()}, false},
		} {
			var response raft.AppendEntriesResponse
			id := raft.ServerID(follower.RaftID())
			err := leader.transport.NetworkTransport.AppendEntries(id, follower.peers.Self().RaftAddress(),
				leader.notifier.request(a.entry), &response)
			if err != nil || response.Success != a.success {
				t.Errorf("%s: success %v, %v, want %t", a.name, response.Success, err, a.success)
			}
		}
		if commit := follower.raft.CommitIndex(); commit >= index+1000 {
			t.Errorf("the commit index of the follower is %d, want less than %d", commit, index+1000)
		}
	})
}

func TestOnlyCommitsOfTheCurrentTermAreNotified(t *testing.T) {
	t.Parallel()
	n := &commitNotifier{node: bareNode(), pending: make(chan raft.Log, 1)}
	n.committed(1, 3)
	n.node.readyTerm.Store(4)
	n.committed(1, 3)
	if len(n.pending) != 0 {
		t.Error("a commit of another term is pending")
	}
	for i := range uint64(10) { // must not block
		n.committed(i, 4)
	}
	if entry := <-n.pending; entry.Index != 9 || entry.Term != 4 || len(n.pending) != 0 {
		t.Errorf("pending: %+v and %d more, want only index 9 of term 4", entry, len(n.pending))
	}
}

// TestFollowersLearnOfCommitsImmediately shows that a follower gets the next message after it has responded.
func TestCommitNotifierSendsOneMessagePerFollowerAtATime(t *testing.T) {
	t.Parallel()
	n := &commitNotifier{}
	if !n.begin("x") || n.begin("x") || !n.begin("y") {
		t.Error("a follower gets two messages at the same time, or none because of another follower")
	}
}
