package workaround

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func TestCandidateWhoseVotesArriveLateLetsOthersTry(t *testing.T) {
	simulate(t, func(t *testing.T, w testNetwork) {
		voter := w.peer(n2)
		w.start(n1)
		var last time.Time
		var longest time.Duration
		for votes := 0; votes < 5; {
			rpc := <-voter.Consumer()
			switch request := rpc.Command.(type) {
			case *raft.RequestPreVoteRequest:
				rpc.Respond(&raft.RequestPreVoteResponse{Term: request.Term, Granted: true}, nil)
			case *raft.RequestVoteRequest:
				time.AfterFunc(3*ElectionTimeout, func() {
					rpc.Respond(&raft.RequestVoteResponse{Term: request.Term, Granted: true}, nil)
				})
				if votes++; votes > 1 {
					longest = max(longest, time.Since(last))
				}
				last = time.Now()
			}
		}
		if longest <= 3*HeartbeatTimeout {
			t.Errorf("the longest pause between two elections is %s, in which the timeout of a voter may not pass",
				longest)
		}
	})
}
