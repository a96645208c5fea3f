package workaround

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func TestLateVoteMakesNoSecondLeader(t *testing.T) {
	simulate(t, func(t *testing.T, w testNetwork) {
		n, voter, leader := w.start(n1, withoutElections), w.peer(n2), w.peer(n3)
		if err := voter.TimeoutNow(n1, n1, &raft.TimeoutNowRequest{RPCHeader: header(n2)},
			new(raft.TimeoutNowResponse)); err != nil {
			t.Fatal(err)
		}
		request := <-voter.Consumer() // for term 2
		if !leader.heartbeat(3) {
			t.Fatal("the heartbeat was refused")
		}
		request.Respond(&raft.RequestVoteResponse{Term: 2, Granted: true}, nil)
		time.Sleep(100 * time.Millisecond)
		if _, id := n.LeaderWithID(); n.State() != raft.Follower || n.CurrentTerm() != 3 || id != n3 {
			t.Errorf("the node is a %s in term %d with the leader %q, want a follower of n3 in term 3", n.State(),
				n.CurrentTerm(), id)
		}
	})
}

func TestHeartbeatsDoNotWaitForTheDisk(t *testing.T) {
	simulate(t, func(t *testing.T, w testNetwork) {
		n, leader := w.start(n1, withoutElections), w.peer(n2)
		n.disk.writing <- struct{}{}
		go leader.append(2, position{1, 1}, 1, commands(2, 2, 2)...)
		time.AfterFunc(5*time.Second, func() { <-n.disk.writing })
		time.Sleep(time.Second)
		start := time.Now()
		for term, want := range map[uint64]bool{1: false, 2: true, 3: true, 4: true, 5: true} {
			if got := leader.heartbeat(term); got != want {
				t.Errorf("a heartbeat of term %d succeeds: %t, want %t", term, got, want)
			}
		}
		if took := time.Since(start); took > HeartbeatTimeout/10 || n.CurrentTerm() != 2 {
			t.Errorf("the heartbeats took %s and the term is %d, want no wait and term 2", took, n.CurrentTerm())
		}
		time.Sleep(5 * time.Second)
	})
}
