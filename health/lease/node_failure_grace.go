package lease

import (
	"context"
	"time"

	"github.com/musterhq/muster/cluster/rpc"
	"github.com/musterhq/muster/internal/concurrent"
)

const (
	// The leader pings the nodes that forward heartbeats every pingInterval. A node that does not
	// respond for pingTimeout is unreachable. Together they are shorter than the shortest TTL. The
	// leader does not rely on the table of peers, because that table takes too long to notice a
	// failed node.
	pingInterval = 250 * time.Millisecond
	pingTimeout  = 500 * time.Millisecond

	// pingRetryInterval is the pause before a failed ping is retried within pingTimeout.
	pingRetryInterval = 50 * time.Millisecond

	// If a ping takes pauseThreshold or longer, this process was paused.
	pauseThreshold = 2 * pingTimeout
)

// nodeUnreachable reports that a node no longer responds to the leader. Leases whose last heartbeat
// that node forwarded get a full TTL from now before they expire (rule 4), even if the node
// responds again.
func (l *Lessor) nodeUnreachable(node string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.leading {
		l.unreachable[node] = l.now()
	}
}

// useGracePeriod restarts a lease at the time when the node that forwarded its last heartbeat
// became unreachable. It returns false if the node has not become unreachable since the heartbeat.
// Each heartbeat earns one grace period at most, so a node with an unstable connection does not
// keep a dead instance alive.
func (l *Lessor) useGracePeriod(lease *record) bool {
	if lease.term != l.term || lease.instance.expired {
		return false
	}
	if lease.uncertain {
		return false // An expiry with an unknown outcome may be committed already.
	}

	since, unreachable := l.unreachable[lease.via]
	if !unreachable || since <= lease.start {
		return false
	}
	lease.restart(l.term, since, "")
	lease.graceUsed = true
	return true
}

func (m *Manager) addForwarder(node string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if node != m.cluster.RaftID() && !m.forwarders[node] {
		m.forwarders[node] = false
	}
}

// newForwarders returns the nodes that must be pinged from now on.
func (m *Manager) newForwarders() (nodes []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for node, pinged := range m.forwarders {
		if !pinged {
			m.forwarders[node] = true
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// watchForwarder pings a node until it is unreachable or ctx ends. The clients of an unreachable
// node need time to find another node, so the lessor is told to give their leases a grace period.
func (m *Manager) watchForwarder(ctx context.Context, node string) {
	responded := false
	for m.ping(ctx, node) {
		responded = true
		if !concurrent.SleepAligned(ctx, pingInterval) {
			return
		}
	}
	if ctx.Err() != nil {
		return
	}

	m.mu.Lock()
	delete(m.forwarders, node)
	m.mu.Unlock()
	m.lessor.nodeUnreachable(node)

	// A node that never responds may still send heartbeats through another node, and is then
	// watched again after each batch. Do not log each time.
	if responded {
		m.logger.Info("peer is unreachable; extending leases that were renewed through it", "raft_id", node)
	}
}

// ping reports whether a node responds within pingTimeout.
func (m *Manager) ping(ctx context.Context, node string) bool {
	for {
		start := time.Now()
		tryCtx, cancel := context.WithTimeout(ctx, pingTimeout)
		_, err := callPing.Call(tryCtx, m.cluster, node, rpc.None{})
		// Try again after an error, because a lost connection does not mean that the node is
		// unreachable.
		for err != nil && concurrent.Sleep(tryCtx, pingRetryInterval) {
			_, err = callPing.Call(tryCtx, m.cluster, node, rpc.None{})
		}
		cancel()
		if err == nil {
			return true
		}

		// If the ping took much longer than its timeout, this process was paused.
		// Then the failure does not count.
		paused := time.Since(start) >= pauseThreshold
		if ctx.Err() != nil || !paused {
			return false
		}
	}
}
