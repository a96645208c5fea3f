package consensus

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/testutil/clustertest"
	"github.com/musterhq/muster/internal/testutil/simnet"
)

// writeBytes proposes an idempotent command of a size, and waits up to a time.
func (n *testNode) writeBytes(size int, within time.Duration) error {
	ctx, cancel := context.WithTimeout(n.t.Context(), within)
	defer cancel()
	write := commandOf("x" + strings.Repeat(clustertest.Padding, size))
	write.Idempotent = true
	for {
		if _, err := n.Propose(ctx, write); err == nil || ctx.Err() != nil {
			return err
		}
	}
}

const largeWrite = 4000 // more than a packet

func (w *testNetwork) loseLargePackets(from *testNode, to ...*testNode) (heal func()) {
	return w.loseLargePacketsBetween([]*testNode{from}, to)
}

func (w *testNetwork) loseLargePacketsBetween(senders, receivers []*testNode) (heal func()) {
	var heals []func()
	for _, from := range senders {
		for _, to := range receivers {
			heals = append(heals, w.LoseLargePackets(from.host, to.host))
		}
	}
	return func() {
		for _, heal := range heals {
			heal()
		}
	}
}

func (n *testNode) wantLeaderIn(term uint64) {
	n.t.Helper()
	if !n.IsLeader() || n.Term() != term {
		n.t.Errorf("%s is a %s in term %d, want the leader in term %d", n.config.Name, n.RaftState(), n.Term(), term)
	}
}

// test/simulation also tries five voters.
func TestLeaderThatCannotWorkResigns(t *testing.T) {
	t.Parallel()
	for name, inject := range map[string]func(w *testNetwork, leader *testNode, followers []*testNode) (heal func()){
		"a firewall drops": func(w *testNetwork, leader *testNode, _ []*testNode) func() {
			return w.Firewall(leader.host)
		},
		"a firewall rejects": func(w *testNetwork, leader *testNode, followers []*testNode) func() {
			w.Rejecting = true
			for _, n := range followers {
				w.Block(n.config.Name, leader.config.Name)
			}
			return w.Reconnect
		},
		"large packets are lost": func(w *testNetwork, leader *testNode, followers []*testNode) func() {
			return w.loseLargePackets(leader, followers...)
		},
		"large packets to the leader are lost": func(w *testNetwork, leader *testNode, followers []*testNode) func() {
			return w.loseLargePacketsBetween(followers, []*testNode{leader})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			simulate(t, func(t *testing.T, w *testNetwork) {
				c, leader, followers := w.settledCluster(3)
				term := leader.Term()
				heal := inject(w, leader, followers)
				followers[0].must(followers[0].writeBytes(largeWrite, 12*time.Second))

				time.Sleep(8 * time.Second)
				if leader.Status().CanLead {
					t.Error("the previous leader reports that it can lead, although its fault lasts")
				}
				heal()
				time.Sleep(10 * time.Second)
				if !leader.Status().CanLead {
					t.Error("the previous leader still stays out after its fault")
				}
				c.leader().wantLeaderIn(term + 1)
			})
		})
	}
}

// The node has the highest id, so it would be the candidate of each poll.
func TestNodeThatHasResignedLetsOthersWin(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c, leader, _ := w.settledCluster(5)
		faulty := slices.MaxFunc(c.nodes, byRaftID)
		leader.must(leader.transferToVoter(t.Context(), faulty.id, "a test"))
		others := c.others(faulty)
		w.loseLargePackets(faulty, others...)
		others[0].must(others[0].writeBytes(largeWrite, 15*time.Second))
		time.Sleep(time.Second)
		if faulty.mayCampaign() {
			t.Error("the node may stand although the others have a leader")
		}

		second := c.leader()
		second.stop()
		if c.leaderOf(c.others(second)...) == faulty {
			t.Error("the node was elected although its fault lasts")
		}
	})
}

// The others lose each other just after their trial.
func TestNodeThatHasResignedStandsAgainIfNobodyIsElected(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c, leader, followers := w.settledCluster(3)
		term := leader.Term()
		w.Firewall(leader.host)
		leader.logs.WaitFor(t, "resigning")
		w.Disconnect(followers[0].config.Name, followers[1].config.Name)

		time.Sleep(campaignAgainAfter - time.Second)
		if leader.Term() != term {
			t.Error("the node has not waited for the others")
		}
		c.leader()
		time.Sleep(3 * minResignationPause)
		leader.wantLeaderIn(term + 1)
	})
}

// An operator returns the leadership to the node again and again, although its fault lasts.
func TestNodeThatHasResignedWaitsLongerEachTime(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c, faulty, others := w.settledCluster(3)
		w.loseLargePackets(faulty, others...)
		leadAndResign := func() time.Time {
			faulty.must(c.leader().transferToVoter(t.Context(), faulty.id, "a test"))
			others[0].must(others[0].writeBytes(largeWrite, time.Minute))
			return time.Now()
		}

		leadAndResign()
		second := leadAndResign()
		third := leadAndResign()
		if pause, want := third.Sub(second), 2*minResignationPause; pause < want-time.Second {
			t.Errorf("the third resignation came %s after the second, want %s", pause, want)
		}
	})
}

func TestTransferPrefersVoterThatCanLead(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		_, leader, followers := w.settledCluster(3)
		for _, resigned := range followers {
			members := leader.peers.View()
			for i := range members {
				members[i].Status.CanLead = members[i].RaftID != resigned.id
			}
			candidates := leader.transferCandidates(members)
			if len(candidates) != 2 || candidates[1].RaftID != resigned.id {
				t.Errorf("%s can't lead, but is not the last of two candidates", resigned.config.Name)
			}
		}
	})
}

func TestLeaderStaysIfAllLinksAreSlow(t *testing.T) {
	t.Parallel()
	simulate(t, func(_ *testing.T, w *testNetwork) {
		c, leader, _ := w.settledCluster(3)
		term := leader.Term()
		slow := simnet.Normal()
		slow.BytesPerSecond = 40 << 10
		for _, from := range c.nodes {
			for _, to := range c.nodes {
				w.SetQuality(from.host, to.host, slow)
			}
		}
		leader.must(leader.writeBytes(12*slow.BytesPerSecond, time.Minute))
		leader.wantLeaderIn(term)
	})
}

// The leader can't commit, but nobody could be elected. So it says that writes fail, until they work again.
func TestLeaderStaysIfAllDisksAreSlow(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		var syncTime atomic.Int64
		c := w.startCluster(3, func(c *testConfig) {
			c.syncTime = func() time.Duration { return time.Duration(syncTime.Load()) }
		})
		leader := c.leader()
		term := leader.Term()
		syncTime.Store(int64(time.Second))
		heal := w.loseLargePackets(leader, c.others(leader)...) // The slow storage of these tests delays no entries.

		_ = leader.writeBytes(largeWrite, maxCommitWait-time.Millisecond)
		leader.must(leader.WriteError())
		time.Sleep(15 * time.Second)
		for _, err := range []error{leader.WriteError(), leader.FollowError()} {
			if !errors.Is(err, fault.ErrTimeout) || !strings.Contains(err.Error(), "muster doctor") {
				t.Errorf("while nothing is committed: %v, want a timeout that names both causes", err)
			}
		}

		heal()
		leader.commit("after")
		leader.must(leader.WriteError())
		leader.wantLeaderIn(term)
		syncTime.Store(0)
		time.Sleep(2 * time.Second)
	})
}

func TestLeaderStaysWhileItAppliesAnEntry(t *testing.T) {
	t.Parallel()
	simulate(t, func(_ *testing.T, w *testNetwork) {
		_, leader, _ := w.settledCluster(3)
		term := leader.Term()
		time.AfterFunc(3*maxCommitWait, leader.machine.Hold())
		leader.must(leader.writeBytes(1, time.Minute))
		leader.wantLeaderIn(term)
	})
}

func TestOneOrTwoVotersHaveNoSuccessor(t *testing.T) {
	t.Parallel()
	for _, voters := range []int{1, 2} {
		simulate(t, func(t *testing.T, w *testNetwork) {
			c, leader, _ := w.settledCluster(voters)
			c.addReplica("replica")
			if leader.mayHaveSuccessor(t.Context(), 1) {
				t.Errorf("the leader of %d voters would resign", voters)
			}
		})
	}
}

func TestLinkThatLosesLargePacketsIsNamed(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		_, leader, followers := w.settledCluster(3)
		w.loseLargePackets(followers[0], leader)
		time.Sleep(40 * time.Second)
		if problem := leader.peers.View().Health()[followers[0].id].Problem; !strings.Contains(problem, "MTU") {
			t.Errorf("the problem of the node is %q, want the MTU", problem)
		}
	})
}

func TestTrialWritesAsMuchAsTheLeaderMust(t *testing.T) {
	t.Parallel()
	for writeTime, want := range map[time.Duration]bool{0: true, maxCommitWait / 2: false} {
		simulate(t, func(t *testing.T, w *testNetwork) {
			leader := w.startCluster(3, func(c *testConfig) { c.largeWriteTime = writeTime }).leader()
			if got := leader.mayHaveSuccessor(t.Context(), 1<<20); got != want {
				t.Errorf("if a large write takes %s on all disks, the result is %t, want %t", writeTime, got, want)
			}
			time.Sleep(writeTime) // The writes end before their directories are removed.
		})
	}
}

func TestMajorityCanCall(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c, leader, followers := w.settledCluster(3)
		want := func(want bool, when string) {
			t.Helper()
			if got := leader.MajorityCanCall(t.Context()); got != want {
				t.Errorf("%s: got %t, want %t", when, got, want)
			}
		}
		heal := w.Firewall(leader.host)
		want(false, "behind a firewall")
		time.Sleep(1500 * time.Millisecond)
		heal()
		want(false, "before the heartbeats can have caught up")
		time.Sleep(2 * recentFailure)

		w.Block(followers[0].config.Name, leader.config.Name)
		want(true, "with one broken link")
		w.Reconnect()
		time.Sleep(2 * recentFailure)

		for _, from := range c.nodes {
			for _, to := range c.others(from) {
				w.BlockNew(from.config.Name, to.config.Name)
			}
		}
		time.Sleep(35 * time.Second) // The table of peers has tested the links.
		want(true, "if only new connections fail")
	})
}
