package client

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/musterhq/muster/internal/api"
)

const (
	// heartbeatsPerTTL allows two lost heartbeats.
	heartbeatsPerTTL = 3

	// maxHeartbeats is the number of heartbeats in one call. It is lower than [api.MaxHeartbeats], because names can
	// be long and the size of the body is limited.
	maxHeartbeats = 2_500

	// A node may take a sixth of the TTL, within these limits, before the client tries the next one. A node
	// without a leader answers after 2 s.
	timeoutsPerTTL      = 6
	minHeartbeatTimeout = 500 * time.Millisecond
	maxHeartbeatTimeout = 6 * time.Second
)

// heartbeatLoop sends the heartbeats for all registrations with the same TTL in one call, and registers them if
// necessary.
//
// While no node answers, the loop does not send more calls than usual. So clients cause no additional load when the
// registry comes back, and it has received all heartbeats after about a third of the TTL.
type heartbeatLoop struct {
	group   *registrations
	ttl     time.Duration
	members map[*Registration]struct{} // guarded by group.mu
	wake    chan struct{}              // a registration is due
	stopped chan struct{}              // closed when the last member has left

	failures int // in a row; used only by run
}

func newHeartbeatLoop(group *registrations, ttl time.Duration) *heartbeatLoop {
	return &heartbeatLoop{
		group: group, ttl: ttl, members: map[*Registration]struct{}{},
		wake: make(chan struct{}, 1), stopped: make(chan struct{}),
	}
}

func (l *heartbeatLoop) interval() time.Duration { return l.ttl / heartbeatsPerTTL }

// timeout returns how long a node may take. It doubles after a failure: if overloaded nodes have more requests queued
// than they can answer in time, and all clients give up and try again, no request ever succeeds.
func (l *heartbeatLoop) timeout() time.Duration {
	timeout := max(l.ttl/timeoutsPerTTL, minHeartbeatTimeout)
	if l.failures > 0 {
		timeout *= 2
	}
	return min(timeout, maxHeartbeatTimeout)
}

// run sends heartbeats until the last member has left or ctx ends.
func (l *heartbeatLoop) run(ctx context.Context) {
	// The first delay is random, so that programs that start together spread their heartbeats.
	timer := time.NewTimer(l.interval()/4 + rand.N(l.interval()*3/4))
	defer timer.Stop()
	for {
		heartbeatsDue := false
		select {
		case <-ctx.Done():
			return
		case <-l.stopped:
			return
		case <-timer.C:
			heartbeatsDue = true
		case <-l.wake:
			select {
			case <-timer.C:
				heartbeatsDue = true
			default:
			}
		}
		var err error
		if heartbeatsDue {
			err = l.sendHeartbeats(ctx)
		}
		sent := time.Now()
		if err == nil {
			err = l.registerOutdated(ctx)
		}
		switch {
		case err != nil && (heartbeatsDue || l.failures == 0):
			timer.Reset(backoff(l.failures, l.interval()))
			l.failures++
		case err == nil && heartbeatsDue:
			timer.Reset(jitter(l.interval()) - time.Since(sent))
			l.failures = 0
		}
	}
}

// heartbeat is a heartbeat with the digest that was sent.
type heartbeat struct {
	*Registration
	sentDigest string
}

// sendHeartbeats sends a heartbeat for each registered member.
func (l *heartbeatLoop) sendHeartbeats(ctx context.Context) error {
	l.group.mu.Lock()
	var due []heartbeat
	for r := range l.members {
		if r.outdated == nil {
			due = append(due, heartbeat{r, r.digest})
		}
	}
	l.group.mu.Unlock()
	for len(due) > 0 {
		batch := due[:min(len(due), maxHeartbeats)]
		body := make([]api.Heartbeat, len(batch))
		for n, h := range batch {
			body[n] = api.Heartbeat{Service: h.name.Service, ID: h.name.ID, Digest: h.sentDigest, RegistrationID: l.group.id}
		}
		answer, err := api.Do(ctx, l.group.calls, api.SendHeartbeats(l.timeout(), body...))
		if err != nil {
			l.heartbeatsFailed(ctx, due, err)
			return err
		}
		l.heartbeatsAnswered(batch, answer.Body)
		due = due[len(batch):]
	}
	return nil
}

func (l *heartbeatLoop) heartbeatsFailed(ctx context.Context, heartbeats []heartbeat, err error) {
	if ctx.Err() != nil {
		return
	}
	l.group.mu.Lock()
	defer l.group.mu.Unlock()
	for _, h := range heartbeats {
		h.failed(err)
	}
}
