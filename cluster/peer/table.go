package peer

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// checkInterval is the time between two checks of all servers.
const checkInterval = time.Second

// contactTracker records this leader's last contact with each server, by a response to a call or by gossip. A new leader starts
// with no contacts, so an election gives an unreachable node more time.
type contactTracker struct {
	raft      *raftNode
	gossip    *gossip
	directory *directory

	mu       sync.Mutex
	term     uint64
	since    time.Time // when the leadership began
	seenAt   map[raft.ServerID]time.Time
	statuses map[raft.ServerID]statusReport
}

// statusReport is the last status of a server.
type statusReport struct {
	status
	at time.Time
}

func (r statusReport) age() time.Duration { return time.Since(r.at) }

// begin resets the tracker for a term.
func (c *contactTracker) begin(term uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.term, c.since = term, time.Now()
	c.seenAt = map[raft.ServerID]time.Time{}
	c.statuses = map[raft.ServerID]statusReport{}
}

// seen records a sign of life. Without it, a new server would seem unreachable since the start of the leadership.
func (c *contactTracker) seen(id raft.ServerID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.seenAt != nil {
		c.seenAt[id] = time.Now()
	}
}

// begun returns when the leadership began.
func (c *contactTracker) begun() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.since
}

func (c *contactTracker) recordResponse(id raft.ServerID, st status) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	c.seenAt[id], c.statuses[id] = now, statusReport{st, now}
}

func (c *contactTracker) lastStatus(id raft.ServerID) (statusReport, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r, ok := c.statuses[id]
	return r, ok
}

// sinceContactInTerm returns the time since the last contact with a server in a term, and whether there was one.
func (c *contactTracker) sinceContactInTerm(id raft.ServerID, term uint64) (elapsed time.Duration, ever bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.term != term {
		return 0, false // This leadership has not begun to count.
	}
	at, ever := c.seenAt[id]
	if !ever {
		at = c.since
	}
	return time.Since(at), ever
}

func (c *contactTracker) sinceContact(id raft.ServerID) (elapsed time.Duration, ever bool) {
	return c.sinceContactInTerm(id, c.raft.CurrentTerm())
}

// responds reports whether a server has responded to one of the last two checks.
func (c *contactTracker) responds(id raft.ServerID) bool {
	last, ok := c.lastStatus(id)
	return ok && last.age() < 2*checkInterval
}

// unreachable returns the servers that missed two checks, and since when.
func (c *contactTracker) unreachable() map[raft.ServerID]time.Duration {
	unreachable := map[raft.ServerID]time.Duration{}
	for _, s := range c.raft.servers() {
		if elapsed, _ := c.sinceContact(s.ID); elapsed > 2*checkInterval {
			unreachable[s.ID] = elapsed
		}
	}
	return unreachable
}

// checkServers asks all servers for their status. Gossip counts as a contact with those that do not respond.
func (c *contactTracker) checkServers(ctx context.Context) {
	servers := c.raft.servers()
	statuses := c.directory.fetchStatuses(ctx, servers)
	for _, s := range servers {
		if st, ok := statuses[s.ID]; ok {
			c.recordResponse(s.ID, st)
		} else if c.gossip.isAlive(string(s.ID)) {
			c.seen(s.ID)
		}
	}
}
