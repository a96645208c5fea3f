package workaround

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// heartbeatRecorder is a follower that accepts all requests, unless it is in a later term.
type heartbeatRecorder struct {
	mu       sync.Mutex
	term     uint64
	arrivals []time.Time
}

// replace stops a follower and responds in its place.
func (r *heartbeatRecorder) replace(w testNetwork, follower *testNode, address string) {
	follower.stop()
	p := w.peer(address)
	go func() {
		for {
			select {
			case rpc := <-p.Consumer():
				if request, ok := rpc.Command.(*raft.AppendEntriesRequest); ok {
					rpc.Respond(r.respond(request), nil)
				}
			case <-w.t.Context().Done():
				return
			}
		}
	}()
}

func (r *heartbeatRecorder) respond(request *raft.AppendEntriesRequest) *raft.AppendEntriesResponse {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !isHeartbeat(request) {
		return &raft.AppendEntriesResponse{Term: request.Term, Success: true}
	}
	r.arrivals = append(r.arrivals, time.Now())
	return &raft.AppendEntriesResponse{Term: max(r.term, request.Term), Success: request.Term >= r.term}
}

func (r *heartbeatRecorder) take() []time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	arrivals := r.arrivals
	r.arrivals = nil
	return arrivals
}

func TestHeartbeatsToAllFollowersAreSentTogether(t *testing.T) {
	simulate(t, func(t *testing.T, w testNetwork) {
		const interval, latency = 100 * time.Millisecond, 2 * time.Millisecond
		_, second, third := w.startCluster()
		var recorders [2]heartbeatRecorder
		recorders[0].replace(w, second, n2)
		time.Sleep(time.Second)
		recorders[1].replace(w, third, n3)
		time.Sleep(time.Second)
		recorders[0].take()
		recorders[1].take()

		time.Sleep(100 * interval)
		for n := range recorders {
			arrivals := recorders[n].take()
			if len(arrivals) < 99 || len(arrivals) > 101 {
				t.Errorf("follower %d got %d heartbeats in 100 intervals", n, len(arrivals))
			}
			for _, at := range arrivals {
				if late := at.Sub(at.Truncate(interval)); late > latency {
					t.Fatalf("a heartbeat arrived %s after a multiple of %s, want at most %s", late, interval, latency)
				}
			}
		}
	})
}

func TestLeaderStepsDownIfAHeartbeatMeetsALaterTerm(t *testing.T) {
	simulate(t, func(t *testing.T, w testNetwork) {
		leader, _, third := w.startCluster()
		term, began := leader.CurrentTerm(), time.Now()
		later := heartbeatRecorder{term: term + 1}
		later.replace(w, third, n3)
		for ; leader.State() == raft.Leader; time.Sleep(time.Millisecond) {
			if time.Since(began) > 5*time.Second {
				t.Fatal("the node is still the leader")
			}
		}
		if accepted := leader.transport.AcceptedSince(term, []string{n3}, 1); accepted.After(began) {
			t.Errorf("the heartbeat of %s counts as accepted, want only those before %s", accepted, began)
		}
	})
}

func TestAcceptedSince(t *testing.T) {
	simulate(t, func(t *testing.T, w testNetwork) {
		leader, _, third := w.startCluster()
		term, followers := leader.CurrentTerm(), []string{n2, n3}
		third.stop()
		stopped := time.Now()
		time.Sleep(time.Second)

		if age := time.Since(leader.transport.AcceptedSince(term, followers, 1)); age > 110*time.Millisecond {
			t.Errorf("the last accepted heartbeat is %s old, want one interval", age)
		}
		if both := leader.transport.AcceptedSince(term, followers, 2); both.IsZero() || both.After(stopped) {
			t.Errorf("both have accepted one at %s, want a time before the stop at %s", both, stopped)
		}
		if got := leader.transport.AcceptedSince(term+1, followers, 1); !got.IsZero() {
			t.Errorf("got %s for another term, want none", got)
		}
		if got := leader.transport.AcceptedSince(term, []string{n4}, 1); !got.IsZero() {
			t.Errorf("got %s for another node, want none", got)
		}
	})
}

func TestScheduleForgetsFollowersThatGetNoHeartbeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newHeartbeatSchedule()
		stays := s.follower(n2)
		for n := range 100 {
			time.Sleep(forgetAfter + time.Second)
			stays.due = time.Now()
			s.follower(raft.ServerID(fmt.Sprint("replica", n)))
		}
		if len(s.followers) != 2 || s.followers[n2] != stays {
			t.Errorf("the schedule has %d followers, want the one that stays and the latest", len(s.followers))
		}
	})
}
