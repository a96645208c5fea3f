package workaround

import (
	"errors"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// After lostElections elections in a row, a candidate pauses for pausedTimeouts election
	// timeouts. A follower notices within three timeouts that it has no leader.
	lostElections  = 3
	pausedTimeouts = 4
)

var errCandidacyPaused = errors.New("vote requests are paused to let another node win the election")

// candidacy counts the elections that this node has started in consecutive terms.
type candidacy struct {
	mu      sync.Mutex
	term    uint64    // of the last election
	started time.Time // when the last election began
	count   int
}

// RequestVote implements [raft.Transport].
func (t *Transport) RequestVote(
	id raft.ServerID, address raft.ServerAddress, request *raft.RequestVoteRequest, response *raft.RequestVoteResponse,
) error {
	<-t.started // RequestPreVote needs t.raft from now on.
	t.candidacy.record(request.Term)
	return t.NetworkTransport.RequestVote(id, address, request, response)
}

// RequestPreVote implements [raft.WithPreVote]. It fails while this node pauses, and while
// [Config.MayCampaign] is false.
//
// Each vote that a node grants restarts its own timeout. So a candidate whose votes arrive too late
// would start one election after the other, and no other node would become a candidate.
func (t *Transport) RequestPreVote(
	id raft.ServerID, address raft.ServerAddress,
	request *raft.RequestPreVoteRequest, response *raft.RequestPreVoteResponse,
) error {
	if t.pausesCandidacy() || !t.config.MayCampaign() {
		return errCandidacyPaused
	}
	return t.NetworkTransport.RequestPreVote(id, address, request, response)
}

// pausesCandidacy reports whether this node has lost several elections, and its pause is not over
// yet.
func (t *Transport) pausesCandidacy() bool {
	started, due := t.candidacy.pauseDue()
	if !due {
		return false // t.raft may not be set yet.
	}
	pause := pausedTimeouts * t.raft.ReloadableConfig().ElectionTimeout
	return time.Since(started) < pause
}

func (c *candidacy) record(term uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if term > c.term+1 {
		c.count = 0
	}
	if term > c.term {
		c.term = term
		c.started = time.Now()
		c.count = c.count%lostElections + 1
	}
}

func (c *candidacy) pauseDue() (since time.Time, due bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.started, c.count == lostElections
}
