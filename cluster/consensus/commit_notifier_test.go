package consensus

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// notices counts the notices of all nodes, and can disturb the next one.
type notices struct {
	sent    atomic.Int64
	disturb atomic.Pointer[func() error] // replaces the next notice; nil if it passes
}

// startWithNotices starts three nodes whose followers learn of a commit only from a notice, or after an hour.
func startWithNotices(w *testNetwork) (*testCluster, *notices) {
	all := &notices{}
	onlyNotices := func(c *testConfig) {
		c.TuneRaft = func(r *raft.Config) { r.CommitTimeout = time.Hour }
		c.ReadIndexInterval = time.Hour
	}
	var nodes []*testNode
	for _, name := range []string{"n1", "n2", "n3"} {
		n := w.newNode(name, onlyNotices).open()
		send := n.notifier.appendEntries
		n.notifier.appendEntries = func(
			id raft.ServerID, to raft.ServerAddress, request *raft.AppendEntriesRequest, r *raft.AppendEntriesResponse,
		) error {
			all.sent.Add(1)
			if disturb := all.disturb.Swap(nil); disturb != nil {
				return (*disturb)()
			}
			return send(id, to, request, r)
		}
		nodes = append(nodes, n.run())
	}
	return w.bootstrap(nodes...), all
}

func wantAppliedWithin(t *testing.T, limit time.Duration, index uint64, nodes ...*testNode) {
	t.Helper()
	start := time.Now()
	for _, n := range nodes {
		if err := n.machine.WaitForIndex(testContext(t), index); err != nil || time.Since(start) > limit {
			t.Fatalf("%s has applied entry %d after %s (%v), want at most %s",
				n.config.Name, index, time.Since(start), err, limit)
		}
	}
}

func TestFollowersLearnOfCommitsWithinMilliseconds(t *testing.T) {
	t.Parallel()
	for name, disturb := range map[string]func() error{
		"no fault":       nil,
		"failed notice":  func() error { return errors.New("connection reset") },
		"refused notice": func() error { return nil },
		"lost notice": func() error {
			time.Sleep(time.Second)
			return errors.New("timeout")
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, w *testNetwork) {
				c, notices := startWithNotices(w)
				for _, entry := range []string{"a", "b", "c"} {
					time.Sleep(2 * time.Second)
					if disturb != nil {
						notices.disturb.Store(&disturb)
					}
					wantAppliedWithin(t, 20*time.Millisecond, c.commit(entry), c.nodes...)
				}
			})
		})
	}
}

func TestIdleLeaderSendsNoNotices(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c, notices := startWithNotices(w)
		c.others(c.leader())[0].stop() // It never accepts a notice.
		c.leader().commit("a")
		time.Sleep(2 * commitTimeout) // The repetitions have ended.
		before := notices.sent.Load()
		time.Sleep(10 * time.Second)
		if sent := notices.sent.Load() - before; sent > 0 {
			t.Errorf("%d notices were sent, want none", sent)
		}
	})
}

func TestRestartedFollowerLearnsOfTheLastCommit(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c, _ := startWithNotices(w)
		index := c.commit("a")
		time.Sleep(2 * time.Second)
		follower := c.others(c.leader())[0]
		follower.stop()
		follower.start()
		wantAppliedWithin(t, time.Second, index, follower)
	})
}

func TestNewLeaderNotifiesOfEntriesOfEarlierTerms(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c, _ := startWithNotices(w)
		time.Sleep(2 * time.Second)
		old := c.leader()
		followers := c.others(old)
		old.stop()
		leader := c.leaderOf(followers...)
		time.Sleep(20 * time.Millisecond)
		for _, n := range followers {
			if got, want := n.raft.CommitIndex(), leader.raft.CommitIndex(); got != want {
				t.Errorf("%s has the commit index %d, want %d", n.config.Name, got, want)
			}
		}
	})
}

func TestFollowerRefusesOutdatedNotice(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(2)
		index := c.commit("a")
		leader := c.leader()
		follower := c.others(leader)[0]
		if err := follower.machine.WaitForIndex(testContext(t), index); err != nil {
			t.Fatal(err)
		}
		if follower.notifier.notice() != nil {
			t.Error("a follower would send a notice")
		}
		for _, a := range []struct {
			name        string
			index, term uint64
			success     bool
		}{
			{"current term", index, leader.Term(), true},
			{"earlier term", index, leader.Term() - 1, false},
			{"unknown entry", index + 1000, leader.Term(), false},
		} {
			request := leader.notifier.notice()
			request.Term = a.term
			request.PrevLogEntry = a.index
			request.LeaderCommitIndex = a.index
			var response raft.AppendEntriesResponse
			id := raft.ServerID(follower.RaftID())
			err := leader.notifier.appendEntries(id, follower.peers.Self().RaftAddress(), request, &response)
			if err != nil || response.Success != a.success {
				t.Errorf("%s: success %v, %v, want %t", a.name, response.Success, err, a.success)
			}
		}
		if commit := follower.raft.CommitIndex(); commit >= index+1000 {
			t.Errorf("the commit index of the follower is %d, want less than %d", commit, index+1000)
		}
	})
}
