package node

import (
	"context"
	"math"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/concurrent"
)

const (
	// maxHeartbeatDelay divides [api.HeartbeatStep], so that the heartbeats that have waited share
	// their batches with those of the SDK.
	maxHeartbeatDelay = 250 * time.Millisecond

	// minPause is how long a connection must have been idle before a heartbeat that waits.
	// Otherwise its client may be renewing many leases, one after the other.
	minPause = 2 * time.Second

	// minTimeLeft is how much of its TTL a lease must have left after that pause.
	minTimeLeft = time.Second

	// maxDelayedHeartbeats limits the leases that are looked up for a request. A larger request is
	// a batch by itself.
	maxDelayedHeartbeats = 16
)

// delayHeartbeat waits for the next multiple of [maxHeartbeatDelay], unless the lease with this TTL
// or its client can't wait.
//
// A batch of heartbeats costs a call to the leader and a confirmation by a majority, which is far
// more than a heartbeat costs. So all nodes forward their batches at the same few moments. A
// lease still lasts for a full TTL from when its heartbeat was sent.
func delayHeartbeat(ctx context.Context, caller Caller, ttl time.Duration) {
	leaseCanWait := ttl >= api.MinAlignedTTL && ttl-caller.Pause >= minTimeLeft
	if leaseCanWait && caller.Pause >= minPause {
		concurrent.SleepAligned(ctx, maxHeartbeatDelay)
	}
}

// shortestTTL returns the TTL by which heartbeats may be delayed. It is 0 unless all of their leases
// are running.
func (n *Node) shortestTTL(heartbeats []api.Heartbeat) time.Duration {
	if len(heartbeats) > maxDelayedHeartbeats {
		return 0
	}
	state := n.state()
	shortest := time.Duration(math.MaxInt64)
	for _, h := range heartbeats {
		i, _ := state.Instance(h.Service, h.ID)
		isRunning := i != nil && i.Lease != nil && !i.Expired
		if !isRunning {
			return 0
		}
		shortest = min(shortest, time.Duration(i.Lease.TTL))
	}
	return shortest
}
