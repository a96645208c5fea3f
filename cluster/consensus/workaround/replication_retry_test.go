package workaround

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func TestNodeThatReturnsCatchesUpAtOnce(t *testing.T) {
	for name, needsSnapshot := range map[string]bool{"with entries": false, "with a snapshot": true} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, w testNetwork) {
				leader, _, away := w.startCluster()
				away.stop()
				leader.mustApply(t, "second")
				if needsSnapshot {
					// The node refuses the entries for a moment, so that the leader falls back to the snapshot.
					// Then it is gone again.
					config := leader.ReloadableConfig()
					config.TrailingLogs = 0
					if err := errors.Join(leader.ReloadConfig(config), leader.Snapshot().Error()); err != nil {
						t.Fatal(err)
					}
					refuseEntries(w.peer(n3))
				}
				time.Sleep(22 * time.Second) // Raft's own pause would have grown to 10 s, and have just begun.
				away = w.startWith(away.disk, n3, withoutElections)
				time.Sleep(500 * time.Millisecond)
				if got := away.machine.get(); !slices.Equal(got, []string{"first", "second"}) {
					t.Errorf("the node has %q after 500 ms, want both commands", got)
				}
			})
		})
	}
}

// refuseEntries responds like a node with an empty log, and closes the peer when it gets a snapshot.
func refuseEntries(p testPeer) {
	for rpc := range p.Consumer() {
		if _, ok := rpc.Command.(*raft.InstallSnapshotRequest); ok {
			p.stop()
			return
		}
		rpc.Respond(&raft.AppendEntriesResponse{NoRetryBackoff: true}, nil)
	}
}

func TestRetriesEndWhenRaftNoLongerWantsThem(t *testing.T) {
	for name, change := range map[string]func(leader, second *testNode) error{
		"node removed":    func(leader, _ *testNode) error { return leader.RemoveServer(n3, 0, 0).Error() },
		"node moved":      func(leader, _ *testNode) error { return leader.AddVoter(n3, n4, 0, 0).Error() },
		"leadership lost": func(_, second *testNode) error { second.stop(); return nil },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, w testNetwork) {
				leader, second, away := w.startCluster()
				away.stop()
				request := &raft.AppendEntriesRequest{
					RPCHeader: header(n1), Term: leader.CurrentTerm(), PrevLogEntry: 1, PrevLogTerm: 1,
				}
				ended := make(chan error, 1)
				go func() {
					ended <- leader.transport.AppendEntries(n3, n3, request, new(raft.AppendEntriesResponse))
				}()
				if time.Sleep(time.Minute); len(ended) > 0 {
					t.Fatalf("the request has ended too early: %v", <-ended)
				}
				if err := change(leader, second); err != nil {
					t.Fatal(err)
				}
				if time.Sleep(2 * LeaderLeaseTimeout); len(ended) == 0 {
					t.Error("the request is still retried")
				}
			})
		})
	}
}

func TestFormerLeaderSendsNoEntries(t *testing.T) {
	simulate(t, func(t *testing.T, w testNetwork) {
		former, follower := w.start(n1, withoutElections), w.start(n2, withoutElections)
		w.peer(n3).mustAppend(3, position{1, 1}, 1, commands(3, 2, 2)...)
		mixed := &raft.AppendEntriesRequest{
			RPCHeader: header(n1), Term: 2, PrevLogEntry: 1, PrevLogTerm: 1, Entries: commands(3, 2, 2),
		}
		if err := former.transport.AppendEntries(n2, n2, mixed, new(raft.AppendEntriesResponse)); err == nil ||
			follower.LastIndex() != 1 {
			t.Errorf("error %v, and the follower has %d entries, want an error and 1", err, follower.LastIndex())
		}
	})
}

// The follower never responds to the first entries, so Raft's goroutine for it does not notice the end of the
// leadership.
func TestFormerLeaderSendsNoHeartbeats(t *testing.T) {
	simulate(t, func(t *testing.T, w testNetwork) {
		follower, next := w.peer(n2), w.peer(n3)
		w.start(n1)
		var replacedAt time.Time
		for replacedAt.IsZero() || time.Since(replacedAt) < 5*time.Second {
			rpc := <-follower.Consumer()
			switch request := rpc.Command.(type) {
			case *raft.RequestPreVoteRequest:
				rpc.Respond(&raft.RequestPreVoteResponse{Term: request.Term, Granted: replacedAt.IsZero()}, nil)
			case *raft.RequestVoteRequest:
				rpc.Respond(&raft.RequestVoteResponse{Term: request.Term, Granted: true}, nil)
			case *raft.AppendEntriesRequest:
				if !isHeartbeat(request) {
					next.heartbeat(request.Term + 1)
					replacedAt = time.Now()
					continue
				}
				rpc.Respond(&raft.AppendEntriesResponse{Term: request.Term, Success: true}, nil)
				if !replacedAt.IsZero() && time.Since(replacedAt) > HeartbeatTimeout {
					t.Fatalf("a heartbeat arrives %s after the end of the leadership", time.Since(replacedAt))
				}
			}
		}
	})
}
