package workaround

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/concurrent"
)

const (
	// heartbeatsPerTimeout divides Raft's heartbeat timeout into its longest pause between heartbeats.
	heartbeatsPerTimeout = 5

	// forgetAfter is how long a follower that gets no heartbeats stays in the schedule. It has
	// probably been removed. If not, its next heartbeat adds it again.
	forgetAfter = time.Minute
)

// heartbeatSchedule is what a leader knows of its heartbeats.
type heartbeatSchedule struct {
	sent chan struct{} // has a value after a heartbeat

	mu        sync.Mutex
	followers map[raft.ServerID]*scheduledFollower
}

type scheduledFollower struct {
	due      time.Time     // of the next heartbeat
	accepted sentHeartbeat // the last one that the follower has accepted
}

type sentHeartbeat struct {
	term uint64
	at   time.Time
}

func newHeartbeatSchedule() *heartbeatSchedule {
	return &heartbeatSchedule{sent: make(chan struct{}, 1), followers: map[raft.ServerID]*scheduledFollower{}}
}

// follower returns the entry of a follower, which may be new. The caller must hold s.mu.
func (s *heartbeatSchedule) follower(id raft.ServerID) *scheduledFollower {
	if s.followers[id] == nil {
		maps.DeleteFunc(s.followers, func(_ raft.ServerID, f *scheduledFollower) bool {
			return time.Since(f.due) > forgetAfter
		})
		s.followers[id] = &scheduledFollower{due: time.Now()}
	}
	return s.followers[id]
}

// awaitHeartbeat waits until the next heartbeat to a follower is due.
//
// Raft pauses for 50 to 100 ms after each heartbeat, at random and separately for each follower.
// Waking up for that is most of what an idle cluster does. So a heartbeat waits for the first
// multiple of 100 ms after the previous one. That is never later than Raft might have sent it, but
// there are a quarter fewer heartbeats, and the leader wakes up once for all followers.
func (t *Transport) awaitHeartbeat(follower raft.ServerID) {
	if !concurrent.Receive(t.ctx, t.started) {
		return
	}
	s := t.schedule
	s.mu.Lock()
	due := s.follower(follower).due
	s.mu.Unlock()
	concurrent.Sleep(t.ctx, time.Until(due))

	interval := t.raft.ReloadableConfig().HeartbeatTimeout / heartbeatsPerTimeout
	s.mu.Lock()
	defer s.mu.Unlock()
	s.follower(follower).due = time.Now().Add(concurrent.AlignedDelay(interval))
}

// sendHeartbeat sends a heartbeat once, so that Raft reports each failure to its observers.
func (t *Transport) sendHeartbeat(
	id raft.ServerID, address raft.ServerAddress,
	request *raft.AppendEntriesRequest, response *raft.AppendEntriesResponse,
) error {
	s := t.schedule
	concurrent.Notify(s.sent)
	heartbeat := sentHeartbeat{term: request.Term, at: time.Now()}
	if err := t.NetworkTransport.AppendEntries(id, address, request, response); err != nil || !response.Success {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.follower(id).accepted = heartbeat
	return nil
}

// skipPauses asks Raft for the next heartbeats as soon as one is sent. They then wait in
// [Transport.awaitHeartbeat], and the leader does not wake up for the ends of Raft's pauses. It also
// makes Raft step down if a follower responds with a later term, which Raft otherwise ignores in the
// response to a heartbeat.
//
// VerifyLeader can block while Raft waits for the disk, so the heartbeats don't call it themselves.
func (t *Transport) skipPauses() {
	for concurrent.Receive(t.ctx, t.schedule.sent) {
		t.raft.VerifyLeader()
	}
}

// AcceptedSince returns the latest time since which count of the followers have each accepted a
// heartbeat of a term. None of them was in a later term at that time. The result is the zero time
// if fewer followers have accepted one. The count must be positive.
func (t *Transport) AcceptedSince(term uint64, followers []string, count int) time.Time {
	s := t.schedule
	s.mu.Lock()
	defer s.mu.Unlock()
	var times []time.Time
	for _, id := range followers {
		if f := s.followers[raft.ServerID(id)]; f != nil && f.accepted.term == term {
			times = append(times, f.accepted.at)
		}
	}
	if len(times) < count {
		return time.Time{}
	}
	slices.SortFunc(times, time.Time.Compare)
	return times[len(times)-count]
}
