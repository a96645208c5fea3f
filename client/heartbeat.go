package client

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/internal/backoff"
	"github.com/musterhq/muster/registry"
)

const (
	// heartbeatsPerTTL allows two lost heartbeats.
	heartbeatsPerTTL = 3

	// maxHeartbeats is the number of heartbeats in one call. It is lower than [api.MaxHeartbeats],
	// because names can be long and the size of the body is limited.
	maxHeartbeats = 2_500

	// maxFirstRetry limits the delay after the first failed round, for long leases.
	maxFirstRetry = 2 * time.Second

	// Limits of [heartbeatLoop.timeout].
	minLoopTimeout = 2 * time.Second
	maxLoopTimeout = 12 * time.Second
)

// heartbeatLoop sends the heartbeats for all registrations with the same TTL in one call, and
// registers them if necessary.
//
// While no node responds, the loop starts no more calls than usual. So clients cause no burst of
// calls when the registry comes back, and it has received all heartbeats after about a third of the
// TTL.
type heartbeatLoop struct {
	group         *registrations
	ttl           time.Duration
	registrations map[*Registration]struct{} // guarded by group.mu
	wake          chan struct{}              // a registration is due
	stopped       chan struct{}              // closed when the last registration is removed

	failedAt time.Time // the end of the last round that failed; only run uses it
}

func newHeartbeatLoop(group *registrations, ttl time.Duration) *heartbeatLoop {
	return &heartbeatLoop{
		group: group, ttl: ttl, registrations: map[*Registration]struct{}{},
		wake: make(chan struct{}, 1), stopped: make(chan struct{}),
	}
}

func (l *heartbeatLoop) interval() time.Duration { return l.ttl / heartbeatsPerTTL }

// timeout returns how long the heartbeats or the registrations of a round may take: about the rest
// of a lease. If all clients gave up early on overloaded nodes and tried again, no request would
// ever succeed.
func (l *heartbeatLoop) timeout() time.Duration {
	return min(max(l.ttl-l.interval(), minLoopTimeout), maxLoopTimeout)
}

// run sends heartbeats until the last registration is removed or ctx ends.
func (l *heartbeatLoop) run(ctx context.Context) {
	// The first delay is random, so that processes that start together spread their heartbeats.
	timer := time.NewTimer(l.interval()/4 + rand.N(l.interval()*3/4))
	defer timer.Stop()
	// The delay soon reaches the usual interval, because in an outage all clients of the registry
	// retry at the same time.
	retryDelays := backoff.New(min(l.interval()/4, maxFirstRetry), l.interval()).WithJitter(0.1)
	failing := false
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
		if err != nil {
			l.failedAt = time.Now()
		}
		switch {
		case err != nil && (heartbeatsDue || !failing):
			timer.Reset(retryDelays.Next())
			failing = true
		case err == nil && heartbeatsDue:
			timer.Reset(jitter(l.interval()) - min(time.Since(sent), l.oldestRenewal()))
			retryDelays.Reset()
			failing = false
		}
	}
}

// oldestRenewal returns the longest time since a lease was renewed. A registration renews it, too.
func (l *heartbeatLoop) oldestRenewal() (age time.Duration) {
	l.group.mu.Lock()
	defer l.group.mu.Unlock()
	for r := range l.registrations {
		age = max(age, time.Since(r.status.LastHeartbeat))
	}
	return age
}

// sendHeartbeats sends a heartbeat for each registration that is neither superseded nor waiting to
// be registered.
func (l *heartbeatLoop) sendHeartbeats(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, l.timeout())
	defer cancel()
	var due []api.Heartbeat
	l.group.mu.Lock()
	for r := range l.registrations {
		switch server := l.group.server.Load(); {
		case r.outdated != nil || r.status.State == Superseded:
		// The listener accepts nothing, so the lease must expire.
		case r.document.Identity && server != nil && !server.HasCertificate():
			r.failed(ErrNoCertificate)
		default:
			due = append(due, api.Heartbeat{
				Service:        r.name.Service,
				ID:             r.name.ID,
				Digest:         r.digest,
				RegistrationID: l.group.id,
			})
		}
	}
	l.group.mu.Unlock()
	for len(due) > 0 {
		batch := due[:min(len(due), maxHeartbeats)]
		response, err := apiclient.Do(ctx, l.group.calls, apiclient.SendHeartbeats(l.timeout(), batch...))
		// The leases of the other services must not expire.
		if n, ok := failedItem(err, len(batch)); ok && errors.Is(err, ErrForbidden) {
			service := batch[n].Service
			refused := slices.DeleteFunc(slices.Clone(due), func(h api.Heartbeat) bool { return h.Service != service })
			l.handleHeartbeatResponse(refused, response.Body, err)
			due = slices.DeleteFunc(due, func(h api.Heartbeat) bool { return h.Service == service })
			continue
		}
		if err != nil {
			l.handleHeartbeatResponse(due, response.Body, err)
			return err
		}
		l.handleHeartbeatResponse(batch, response.Body, nil)
		due = due[len(batch):]
	}
	return nil
}

// handleHeartbeatResponse records the response to heartbeats, or their error.
func (l *heartbeatLoop) handleHeartbeatResponse(heartbeats []api.Heartbeat, response api.HeartbeatResponse, err error) {
	l.group.mu.Lock()
	defer l.group.mu.Unlock()
	outdated := make(map[api.InstanceName]error, len(response.Missing)+len(response.Differs))
	for _, name := range response.Missing {
		outdated[name] = ErrForgotten
	}
	for _, name := range response.Differs {
		outdated[name] = ErrReplaced
	}
	for _, name := range response.Conflict {
		outdated[name] = registry.ErrSuperseded
	}
	for _, h := range heartbeats {
		name := api.InstanceName{Service: h.Service, ID: h.ID}
		switch r, reason := l.group.byName[name], outdated[name]; {
		// The response is out of date.
		case r == nil || r.closing || r.status.State == Superseded || r.digest != h.Digest:
		case err != nil:
			r.failed(err)
		case errors.Is(reason, registry.ErrSuperseded):
			r.superseded()
		case reason != nil:
			r.outdated = reason
			r.retryAt = time.Time{}
		default:
			r.status.LastHeartbeat = time.Now()
			if r.status.State != Registered && r.outdated == nil {
				r.setState(Registered, nil)
			}
		}
	}
}
