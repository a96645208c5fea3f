package client

import (
	"context"
	"time"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/registry"
)

// successorInterval is how often a superseded owner asks whether its successor is gone.
const successorInterval = time.Second

// successor is a newer process that has taken over the instance.
type successor struct {
	expiredSince time.Time // since when each check has found its lease expired; zero if the last has not
}

// markSuperseded records that a newer process has the instance. From then on, the owner neither
// sends heartbeats nor deregisters: after a restore, the registry can't tell the two processes apart.
func (o *owner) markSuperseded() {
	o.markLost(ErrNotRegistered) // The owner registers again only when the instance is gone.
	o.claim.mayExist = false
	o.successor = &successor{}
	if o.registration.Status().State != Superseded {
		o.registration.publishState(Superseded, registry.ErrSuperseded)
	}
}

// checkSuccessor returns nil if the owner may register again, and [registry.ErrSuperseded] if it has
// to wait. It deregisters a successor whose lease has been expired for a whole TTL. A process that
// still runs renews its lease within this time.
func (o *owner) checkSuccessor(ctx context.Context) error {
	expiredSince := o.successor.expiredSince
	o.successor.expiredSince = time.Time{} // After an outage, the successor gets the whole time again.

	response, err := apiclient.Do(ctx, o.group.calls, apiclient.GetInstance(o.name.Service, o.name.ID))
	stored := response.Body
	switch {
	case isNotFound(err):
		return nil
	case err != nil:
		return err
	case stored.RegistrationID == o.group.id: // The owner has returned, but the response was lost.
		return nil
	case !stored.Expired || stored.Lease == nil:
		return registry.ErrSuperseded
	case expiredSince.IsZero():
		o.successor.expiredSince = time.Now()
		return registry.ErrSuperseded
	case time.Since(expiredSince) < time.Duration(stored.Lease.TTL):
		o.successor.expiredSince = expiredSince
		return registry.ErrSuperseded
	default:
		_, err := apiclient.Do(ctx, o.group.calls, apiclient.DeregisterUnchanged(stored))
		return err
	}
}
