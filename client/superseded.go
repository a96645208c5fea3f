package client

import (
	"cmp"
	"context"
	"time"

	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/registry"
)

// superseded records that a newer process has the instance. From then on, r neither sends
// heartbeats nor deregisters: after a restore, the registry can't tell the two processes apart. The
// caller must hold group.mu.
func (r *Registration) superseded() {
	r.outdated = nil
	r.mayExist = len(r.uncertain) > 0
	if r.status.State != Superseded {
		r.setState(Superseded, registry.ErrSuperseded)
	}
}

// outlastSuccessor makes r register again if the newer process has been deregistered or expired for
// a whole TTL. A process that still runs registers again within this time. The time starts again
// after a failed call, at failedAt.
func (r *Registration) outlastSuccessor(ctx context.Context, failedAt time.Time) error {
	response, err := apiclient.Do(ctx, r.group.calls, apiclient.GetInstance(r.name.Service, r.name.ID))
	if err != nil && !isNotFound(err) {
		return err
	}
	newer, exists := response.Body, err == nil
	if newer.Lease != nil {
		r.successorTTL = time.Duration(newer.Lease.TTL)
	}
	if exists && !newer.Expired {
		r.successorGone = time.Time{}
		return nil
	}
	if !r.successorGone.After(failedAt) {
		r.successorGone = time.Now()
	}
	if time.Since(r.successorGone) < cmp.Or(r.successorTTL, DefaultTTL) {
		return nil
	}
	r.successorGone = time.Time{}
	if exists {
		if _, err := apiclient.Do(ctx, r.group.calls, apiclient.DeregisterUnchanged(newer)); err != nil {
			return err
		}
	}
	r.group.mu.Lock()
	defer r.group.mu.Unlock()
	r.outdated = ErrForgotten
	r.retryAt = time.Time{}
	return nil
}
