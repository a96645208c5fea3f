package quota

import (
	"time"
)

// A crowd lasts for crowdTime after the open connections have grown by crowdSize within that time.
// Short connections are no crowd, however many there are, because their number does not grow.
const (
	crowdSize = 256
	crowdTime = 30 * time.Second
)

// crowd notices when many clients connect at once.
type crowd struct {
	fewest int       // the lowest number of open connections since a time
	since  time.Time // that time
	until  time.Time
}

// count must be called after each new connection. It reports whether a crowd begins.
func (c *crowd) count(open int) (begins bool) {
	now := time.Now()
	if now.Sub(c.since) > crowdTime {
		c.fewest = open
		c.since = now
	}
	c.fewest = min(c.fewest, open-1)
	if open-c.fewest < crowdSize {
		return false
	}
	begins = !now.Before(c.until)
	*c = crowd{fewest: open, since: now, until: now.Add(crowdTime)}
	return begins
}

// Crowded reports whether many clients are connecting to this node, as after an outage. That can
// delay their heartbeats by more than a TTL, so a missing one does not mean that an instance has
// stopped.
func (cs *Connections) Crowded() bool {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return time.Now().Before(cs.crowd.until)
}
