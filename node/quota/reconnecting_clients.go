package quota

import (
	"time"
)

const (
	// Clients count as reconnecting for reconnectTime when the number of open connections first
	// reaches a multiple of peakStep. That applies only in the startPeriod of a node, so that a
	// flood of connections can't keep stopped instances healthy later.
	peakStep      = 256
	reconnectTime = 30 * time.Second
	startPeriod   = 2 * time.Minute
)

// Reconnecting reports whether the node has just started, and the number of its open connections
// still grows. That happens when many clients return after an outage. They can need longer than a
// TTL, so a missing heartbeat does not mean that an instance has stopped.
func (cs *Connections) Reconnecting() bool {
	if time.Since(cs.started) >= startPeriod {
		return false
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return time.Since(cs.peakTime) < reconnectTime
}
