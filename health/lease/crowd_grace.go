package lease

import (
	"context"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster/rpc"
	"github.com/musterhq/muster/internal/concurrent"
)

const (
	// A node repeats its report of a crowd, so that a new leader learns of it too. A report counts
	// for two intervals, because the shortest TTL would not last until the next one.
	crowdInterval = time.Second
	crowdValidity = 2 * crowdInterval

	// maxCrowdDelay limits how long crowds postpone the end of a lease.
	maxCrowdDelay = 2 * time.Minute
)

// ReportCrowds tells the leader whenever many clients are connecting to this node, until ctx ends.
// The report is a call of its own, because the crowd may leave the node no heartbeat to forward.
func (f *Forwarder) ReportCrowds(ctx context.Context, isCrowded func() bool) {
	for concurrent.SleepAligned(ctx, crowdInterval) {
		if isCrowded() {
			try, cancel := context.WithTimeout(ctx, requestTimeout)
			// After an error, the next report tries again. A leader of version 0.1 refuses them all.
			_, _ = callCrowd.Send(try, f.cluster.CallLeaderIdempotent, rpc.None{})
			cancel()
		}
	}
}

func (m *Manager) handleCrowd(context.Context, rpc.None) (rpc.None, error) {
	l := m.lessor
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.leading {
		return rpc.None{}, fault.ErrNotLeader
	}
	l.crowdedUntil = l.now() + crowdValidity
	return rpc.None{}, nil
}

// crowdDelay returns how much longer than its period a lease runs, so that it has a full TTL after
// the last crowd. The period must be finite.
func (l *Lessor) crowdDelay(lease *record) time.Duration {
	if l.crowdedUntil == 0 || l.pending(lease) {
		return 0 // A pending lease can't be renewed (rule 1), so its operation must not wait.
	}
	end := l.periodStart(lease) + lease.period()
	return min(max(l.crowdedUntil+time.Duration(lease.instance.ttl)-end, 0), maxCrowdDelay)
}
