package consensus

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/cluster/consensus/workaround"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/simnet"
)

// settledCluster starts a cluster whose nodes all have a vote and the same log.
func (w *testNetwork) settledCluster(voters int) (c *testCluster, leader *testNode, followers []*testNode) {
	c = w.startCluster(voters)
	c.commit("before")
	time.Sleep(5 * time.Second)
	leader = c.leader()
	return c, leader, c.others(leader)
}

// wantFastElection checks that the next term begins, and a write succeeds, within a time.
func wantFastElection(t *testing.T, n *testNode, term uint64, within time.Duration) {
	t.Helper()
	start := time.Now()
	write := commandOf("after")
	write.Idempotent = true
	if _, err := n.Propose(testContext(t), write); err != nil || time.Since(start) > within {
		t.Errorf("the next write: error %v after %s, want success within %s", err, time.Since(start), within)
	}
	time.Sleep(5 * time.Second)
	if n.Term() != term+1 {
		t.Errorf("the term is %d, want %d: one election", n.Term(), term+1)
	}
}

func byRaftID(a, b *testNode) int { return strings.Compare(a.RaftID(), b.RaftID()) }

// forVoters runs a test with three and with five voters. With -short, it runs only with three.
func forVoters(t *testing.T, test func(t *testing.T, w *testNetwork, voters int)) {
	t.Helper()
	for _, voters := range testutil.ShortOr([]int{3}, []int{3, 5}) {
		t.Run(fmt.Sprint(voters, " voters"), func(t *testing.T) {
			t.Parallel()
			simulate(t, func(t *testing.T, w *testNetwork) { test(t, w, voters) })
		})
	}
}

func TestStoppedLeaderIsReplacedAtOnce(t *testing.T) {
	t.Parallel()
	forVoters(t, func(t *testing.T, w *testNetwork, voters int) {
		_, leader, followers := w.settledCluster(voters)
		term := leader.Term()
		leader.stop()
		wantFastElection(t, followers[0], term, pollTimeout/2)
	})
}

// The other voters can poll again while the candidate's requests for votes are in flight.
func TestOnlyOneVoterBecomesACandidateOnASlowNetwork(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		_, leader, followers := w.settledCluster(5)
		candidate := slices.MaxFunc(followers, byRaftID)
		for _, n := range followers {
			w.SetQuality(candidate.host, n.host, simnet.Quality{Delay: 10 * time.Millisecond, Jitter: time.Millisecond})
			n.logs.Mark()
		}
		term := leader.Term()
		leader.stop()
		wantFastElection(t, followers[0], term, workaround.HeartbeatTimeout/2)
		for _, n := range followers {
			if lines := n.logs.LinesSinceMark("starting election"); n != candidate && len(lines) > 0 {
				t.Errorf("%s has also become a candidate, want only %s", n.config.Name, candidate.config.Name)
			}
		}
	})
}

func TestChooseCandidate(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		a, b pollResponse
		want string
	}{
		"equal logs":             {pollResponse{3, 3, 9, false, false}, pollResponse{3, 3, 9, false, false}, "b"},
		"a longer log":           {pollResponse{3, 3, 10, false, false}, pollResponse{3, 3, 9, false, false}, "a"},
		"an entry of a new term": {pollResponse{3, 3, 9, false, false}, pollResponse{3, 2, 10, false, false}, "a"},
		"one stays out":          {pollResponse{3, 3, 9, false, false}, pollResponse{3, 3, 9, true, false}, "a"},
		"only that one can win":  {pollResponse{3, 3, 9, false, false}, pollResponse{3, 3, 10, true, false}, "b"},
		"an election has begun":  {pollResponse{4, 3, 9, false, false}, pollResponse{3, 3, 9, false, false}, ""},
	} {
		if got := chooseCandidate(map[string]pollResponse{"a": c.a, "b": c.b}, 3); got != c.want {
			t.Errorf("%s: the candidate is %q, want %q", name, got, c.want)
		}
	}
}

// The followers find an open port, at which another process responds.
func TestLeaderThatRestartsAtOnceIsReplacedAtOnce(t *testing.T) {
	t.Parallel()
	forVoters(t, func(t *testing.T, w *testNetwork, voters int) {
		c, leader, followers := w.settledCluster(voters)
		term := leader.Term()
		for _, n := range followers {
			w.Block(n.config.Name, leader.config.Name)
		}
		leader.stop()
		leader.start()
		w.Reconnect()
		wantFastElection(t, followers[0], term, pollTimeout/2)
		if c.leader(); !leader.isApplied("after") {
			t.Errorf("the previous leader has the log %q, want the later write in it", leader.machine.Entries())
		}
	})
}

func TestVoterWithTheMostRecentLogIsElectedAtOnce(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		_, leader, followers := w.settledCluster(3)
		slices.SortFunc(followers, byRaftID)
		ahead, behind := followers[0], followers[1] // With equal logs, the higher id would win.
		w.Block(leader.config.Name, behind.config.Name)
		leader.commit("only on one follower")
		term := leader.Term()
		leader.stop()
		wantFastElection(t, behind, term, pollTimeout/2)
		if !ahead.IsLeader() {
			t.Error("the voter with the most recent log is not the leader")
		}
	})
}

func TestUnresponsiveVoterDelaysAFastElectionByOnePoll(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c, leader, followers := w.settledCluster(5)
		for _, n := range c.others(followers[3]) {
			w.Disconnect(n.config.Name, followers[3].config.Name)
		}
		time.Sleep(time.Second)
		term := leader.Term()
		leader.stop()
		wantFastElection(t, followers[0], term, 3*pollTimeout/2)
	})
}

// The test tries each follower, because only the one with the highest id could become the candidate.
func TestFirewallThatRejectsAMinorityCausesNoElection(t *testing.T) {
	t.Parallel()
	for name, block := range map[string]func(w *testNetwork, leader, follower string){
		"both ways":       (*testNetwork).Disconnect,
		"from the leader": (*testNetwork).Block,
		"to the leader":   func(w *testNetwork, leader, follower string) { w.Block(follower, leader) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			forVoters(t, func(t *testing.T, w *testNetwork, voters int) {
				w.Rejecting = true
				_, leader, followers := w.settledCluster(voters)
				term := leader.Term()
				for first := range followers {
					for i := range voters / 2 {
						block(w, leader.config.Name, followers[(first+i)%len(followers)].config.Name)
					}
					time.Sleep(2 * time.Second)
					w.Reconnect()
					time.Sleep(3 * time.Second)
					if !leader.IsLeader() || leader.Term() != term {
						t.Fatalf("the previous leader is a %s in term %d, want the leader in term %d",
							leader.RaftState(), leader.Term(), term)
					}
				}
			})
		})
	}
}

// One follower loses the leader. The others find its port closed too, but still get its entries.
// So no poll replaces it. It resigns by itself, after it has made sure that there is a successor.
func TestLeaderBehindAOneWayFirewallIsNotGone(t *testing.T) {
	t.Parallel()
	forVoters(t, func(t *testing.T, w *testNetwork, voters int) {
		w.Rejecting = true
		_, leader, followers := w.settledCluster(voters)
		term := leader.Term()
		for _, n := range followers {
			w.Block(n.config.Name, leader.config.Name)
		}
		cutOff := slices.MaxFunc(followers, byRaftID)
		w.Block(leader.config.Name, cutOff.config.Name)
		time.Sleep(5 * time.Second)
		if !leader.HasResigned(term) {
			t.Errorf("the previous leader is a %s in term %d, want that it has resigned in term %d",
				leader.RaftState(), leader.Term(), term)
		}
	})
}

// The connections end, but nothing refuses new ones.
func TestUnresponsiveLeaderIsReplacedAfterTheTimeout(t *testing.T) {
	t.Parallel()
	forVoters(t, func(t *testing.T, w *testNetwork, voters int) {
		c, leader, followers := w.settledCluster(voters)
		term, start := leader.Term(), time.Now()
		for _, n := range followers {
			w.Disconnect(n.config.Name, leader.config.Name)
		}
		time.Sleep(silenceTimeout - 110*time.Millisecond) // The last heartbeat was up to 100 ms ago.
		if followers[0].Term() != term {
			t.Errorf("an election began within %s, want none before the timeout", time.Since(start))
		}
		c.leaderOf(followers...)
	})
}

// The connections stay open, and the write is sent to the silent leader first.
func TestSilentLeaderIsReplacedWithinHalfASecond(t *testing.T) {
	t.Parallel()
	forVoters(t, func(t *testing.T, w *testNetwork, voters int) {
		_, leader, followers := w.settledCluster(voters)
		if voters == 5 { // The poll must not wait for a voter that has failed long before.
			w.Firewall(followers[3].host)
			time.Sleep(5 * time.Second)
		}
		for _, n := range followers {
			defer w.Cut(leader.host, n.host)()
			defer w.Cut(n.host, leader.host)()
		}
		wantFastElection(t, followers[0], leader.Term(), 450*time.Millisecond)
	})
}

// The voter that is cut off first has the highest id. It has no leader any more when the other one polls.
func TestPartitionThatReachesOneVoterFirstDelaysNoElection(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		_, leader, followers := w.settledCluster(3)
		slices.SortFunc(followers, byRaftID)
		first, second := followers[1], followers[0]
		defer w.Cut(leader.host, first.host)()
		defer w.Cut(first.host, leader.host)()

		// A candidate tries again at random times, and would split the vote if it did so just as the
		// fast election begins. So that election must take place before its first election timeout.
		for first.currentLeader().Leader != "" {
			time.Sleep(time.Millisecond)
		}
		defer w.Cut(leader.host, second.host)()
		defer w.Cut(second.host, leader.host)()
		wantFastElection(t, second, leader.Term(), 450*time.Millisecond)
	})
}

// slowCandidate delays Raft just before it stores the term of its election.
type slowCandidate struct{ hclog.Logger }

func (slowCandidate) Info(message string, _ ...any) {
	if message == "entering candidate state" {
		time.Sleep(20 * time.Millisecond)
	}
}

// A candidate has no leader, and is still in the old term until its disk has stored the new one.
func TestCandidateReportsItsTermBeforeItIsStored(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3, func(c *testConfig) {
			c.TuneRaft = func(r *raft.Config) { r.Logger = slowCandidate{r.Logger} }
		})
		leader := c.leader()
		time.Sleep(time.Second)
		gone := leader.currentLeader()
		candidate := slices.MaxFunc(c.others(leader), byRaftID)
		for _, n := range c.others(leader) {
			defer w.Cut(leader.host, n.host)()
		}
		for candidate.currentLeader() == gone {
			time.Sleep(time.Millisecond)
		}

		response, err := candidate.handleLeaderGone(t.Context(), gone)
		if err != nil || response.Term != gone.Term+1 {
			t.Errorf("got %+v, %v, want term %d, which keeps other voters from standing", response, err, gone.Term+1)
		}
		time.Sleep(time.Second)
	})
}

func TestReadReplicasDoNotCountInAPoll(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		w.Rejecting = true
		c, leader, followers := w.settledCluster(3)
		term, voter := leader.Term(), followers[0]
		var replicas []*testNode
		for _, name := range []string{"r1", "r2"} {
			replicas = append(replicas, c.addReplica(name))
		}
		for _, n := range replicas {
			w.Disconnect(leader.config.Name, n.config.Name)
		}
		leader.commit("only on the voters") // So the voter that is cut off would be the candidate.
		time.Sleep(time.Second)
		w.Disconnect(leader.config.Name, voter.config.Name)
		time.Sleep(5 * time.Second)
		for _, n := range c.nodes {
			if n.Term() != term {
				t.Errorf("%s is in term %d, want %d", n.config.Name, n.Term(), term)
			}
		}
	})
}
