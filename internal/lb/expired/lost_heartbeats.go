// Package expired decides which instances a caller keeps in rotation after their leases expire.
//
// When most of a service's leases expire at once, the likely cause is lost heartbeats rather than
// failed instances. For example, the registry may be overloaded, or the instances' token may have
// expired. Callers therefore keep using those instances, just as they would if the registry were
// completely down.
//
// That is safe only while the same process has the address. The caller drops an instance for good
// if its port may have been closed. The registry deregisters it if another service registers there;
// see package health/lease.
package expired

import (
	"log/slog"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/lb/roster"
	"github.com/musterhq/muster/registry"
)

// forgetAfter is how long, in addition to its TTL, an instance without calls still counts as one
// that the caller was using. Leases expire one after the other, so the first ones are a minority
// for a while. But instances that died long ago must not add up to a majority.
const forgetAfter = time.Minute

// sinceHeartbeat is how many TTLs can have passed between the last heartbeat of an instance and its
// expiry. The second one is granted if a node fails.
const sinceHeartbeat = 2

// FailedWithin reports whether the last connection to an instance has failed, or any connection
// within a time.
type FailedWithin func(id string, d time.Duration) bool

// Keeper remembers the instances of a service that one caller was using.
// It is not safe for concurrent use.
type Keeper struct {
	Service string
	Filter  *registry.Filter // the caller uses only instances that match; can be nil
	Logger  *slog.Logger     // can be nil

	instances roster.List
	healthy   int                       // instances that match the filter, and that the registry lists as healthy
	former    map[string]*formerHealthy // by ID
	keeping   bool
}

// formerHealthy is an instance that the caller was using, and that is no longer healthy.
type formerHealthy struct {
	current     *registry.Instance
	kept        *registry.Instance // its last healthy version, which has a lease, with Expired set
	unusedSince time.Time          // zero while it gets calls
	dropped     bool               // a connection or a check has failed, so another process may have its address
}

// Apply takes the current instances of the service, and returns those of the caller. If more than
// half of the instances that the caller was using are unhealthy only because their lease expired,
// these are healthy in the result. Their field Expired stays true.
//
// An instance that has failed since about its last heartbeat is not kept until it was healthy again,
// even if its address accepts connections.
func (k *Keeper) Apply(instances roster.List, failed FailedWithin) roster.List {
	for _, change := range instances.Since(k.instances) {
		k.remember(change)
	}
	k.instances = instances
	var kept []*registry.Instance
	if expired := k.review(failed); len(expired) > k.healthy {
		for _, f := range expired {
			if !f.dropped {
				f.unusedSince = time.Time{}
				kept = append(kept, f.kept)
			}
		}
	}
	k.log(len(kept))
	return instances.With(nil, kept)
}

// isHealthy reports whether the caller uses an instance without keeping it. i can be nil.
func (k *Keeper) isHealthy(i *registry.Instance) bool {
	if i == nil || !i.Discoverable() {
		return false
	}
	return k.Filter == nil || k.Filter.Match(i)
}

func (k *Keeper) remember(c roster.Change) {
	wasHealthy, isHealthy := k.isHealthy(c.Old), k.isHealthy(c.New)
	if wasHealthy {
		k.healthy--
	}
	if isHealthy {
		k.healthy++
	}
	isSameProcess := c.Old != nil && c.New != nil && c.Old.Incarnation == c.New.Incarnation
	switch {
	case isHealthy || !isSameProcess:
		delete(k.former, c.ID)
	case wasHealthy && c.Old.Lease != nil:
		kept := *c.Old
		kept.Expired = true
		if k.former == nil {
			k.former = map[string]*formerHealthy{}
		}
		k.former[c.ID] = &formerHealthy{current: c.New, kept: &kept}
	case k.former[c.ID] != nil:
		k.former[c.ID].current = c.New
	}
}

// review forgets or drops instances of k.former. It returns those that have only expired.
func (k *Keeper) review(failed FailedWithin) (expired []*formerHealthy) {
	now := time.Now()
	for id, f := range k.former {
		ttl := time.Duration(f.kept.Lease.TTL)
		if f.unusedSince.IsZero() {
			f.unusedSince = now
		}
		if now.Sub(f.unusedSince) > forgetAfter+ttl {
			delete(k.former, id)
			continue
		}
		hasFailedCheck := slices.ContainsFunc(f.current.Checks, isUnhealthy)
		f.dropped = f.dropped || hasFailedCheck || failed(id, sinceHeartbeat*ttl)
		if f.current.OnlyExpired() {
			expired = append(expired, f)
		}
	}
	return expired
}

func isUnhealthy(c registry.Check) bool { return c.Status == registry.Unhealthy }

func (k *Keeper) log(kept int) {
	wasKeeping := k.keeping
	k.keeping = kept > 0
	switch {
	case k.Logger == nil || k.keeping == wasKeeping:
	case k.keeping:
		k.Logger.Warn("keeping expired instances in rotation because most of the service's leases have expired",
			"hint", "the instances may still be healthy; check whether their heartbeats can reach the registry",
			"service", k.Service, "kept", kept, "healthy", k.healthy)
	default:
		k.Logger.Info("no longer keeping expired instances in rotation",
			"service", k.Service, "healthy", k.healthy)
	}
}
