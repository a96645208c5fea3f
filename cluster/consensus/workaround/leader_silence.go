package workaround

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// contacts has the time of the last request from each node that has been this node's leader.
type contacts struct {
	mu   sync.Mutex
	last map[string]time.Time // by Raft ID
}

func (c *contacts) record(sender raft.RPCHeader) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last[string(sender.ID)] = time.Now()
}

// Silence returns for how long no heartbeat and no entries have arrived from the node with a Raft
// ID. If none have ever arrived, it returns the longest possible duration.
//
// [raft.Raft.LastContact] can't tell that. Raft's main loop sets it, so a follower that waits for
// its own disk would take its leader for silent.
func (t *Transport) Silence(leader string) time.Duration {
	t.contacts.mu.Lock()
	defer t.contacts.mu.Unlock()
	return time.Since(t.contacts.last[leader])
}
