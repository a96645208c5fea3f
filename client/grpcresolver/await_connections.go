package grpcresolver

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/musterhq/muster/lb"
)

// If calls could only go to ready connections, the instance that connects first would get the first
// calls, whatever their key, zone or version. So the [lb.Balancer] also knows the instances that
// have just begun to connect. It chooses one only for a call that prefers it, and that call waits.

// maxConnectWait is how long calls wait for the connection to an instance that they prefer. Package
// mesh tries another instance after the same time.
const maxConnectWait = time.Second

// connecting holds the instances that have begun to connect less than [maxConnectWait] ago.
// It is immutable.
type connecting struct {
	ids   map[string]bool
	since map[string]time.Time // by ID; also of those that have been connecting for longer
}

// updateConnecting finds the instances that calls may wait for. The caller must hold b.mu.
func (b *clientBalancer) updateConnecting() {
	now := time.Now()
	next := connecting{ids: map[string]bool{}, since: map[string]time.Time{}}
	for id, c := range b.unready {
		if c.hasFailed() {
			continue
		}
		next.since[id] = cmp.Or(b.connecting.since[id], now)
		if now.Sub(next.since[id]) < maxConnectWait {
			next.ids[id] = true
		}
	}
	b.connecting = next
	if len(next.ids) > 0 { // Waiting calls pick again only when there is a new picker.
		b.publishSoon()
	}
}

// irreplaceableInstances returns the IDs of the instances that get calls even without a connection.
// While only versions with a share of 0 are ready, calls must wait or fail instead of falling back
// to them. The caller must hold b.mu.
func (b *clientBalancer) irreplaceableInstances() map[string]bool {
	if len(b.unready) == len(b.connecting.ids) { // All get calls anyway.
		return nil
	}
	split := b.policy.EffectiveSplit(slices.Values(b.endpoints.instances))
	if len(split) == 0 {
		return nil
	}
	withShare := map[string]bool{}
	for _, i := range b.endpoints.instances {
		if split.Share(i.Version()) == 0 {
			continue
		}
		if b.unready[i.ID] == nil {
			return nil
		}
		withShare[i.ID] = true
	}
	return withShare
}

// acquireInTime chooses an instance. It takes a connected one instead of the preferred one if the
// call can't afford to wait.
func (p *picker) acquireInTime(ctx context.Context, query *lb.Query) (lb.Call, error) {
	call, err := p.service.Acquire(ctx, *query)
	if err != nil || p.connecting.isWorthWaiting(ctx, call.Instance().ID) {
		return call, err
	}
	other, err := p.service.Acquire(ctx, query.WithoutConnecting())
	if err != nil {
		return call, nil //nolint:nilerr // Without an alternative, the call waits after all.
	}
	call.Done(lb.Outcome{Result: lb.Neutral})
	return other, nil
}

// isWorthWaiting reports whether a call stays with an instance until the next picker. It does not
// if connecting has then taken longer than the call has left, so a call waits for at most half its
// time.
func (c connecting) isWorthWaiting(ctx context.Context, id string) bool {
	if !c.ids[id] {
		return true
	}
	deadline, ok := ctx.Deadline()
	nextPick := time.Now().Add(batchDelay)
	return !ok || nextPick.Sub(c.since[id]) <= deadline.Sub(nextPick)
}
