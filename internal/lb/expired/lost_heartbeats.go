// Package expired decides which instances a caller keeps in rotation after their leases expire.
//
// When most of a service's leases expire at once, the likely cause is lost heartbeats rather than
// failed instances. For example, the registry may be overloaded, or the instances' token may have
// expired. Callers therefore keep using those instances, just as they would if the registry were
// completely down.
package expired

import (
	"log/slog"
	"slices"
	"time"

	"github.com/musterhq/muster/registry"
)

// forgetAfter is how long, in addition to its TTL, an instance without calls still counts as one
// that the caller was using. Leases expire one after the other, so the first ones are a minority
// for a while. But instances that died long ago must not add up to a majority.
const forgetAfter = time.Minute

// Keeper remembers the instances of a service that one caller was using.
// It is not safe for concurrent use.
type Keeper struct {
	Service string
	Filter  *registry.Filter // the caller uses only instances that match; can be nil
	Logger  *slog.Logger     // can be nil

	used    map[string]*usedInstance // by ID
	keeping bool
}

type usedInstance struct {
	instance    *registry.Instance // its last healthy version, which has a lease
	unusedSince time.Time          // zero while it gets calls
	dropped     bool               // a connection has failed, so another process may have its address by now
}

// Apply takes the current instances of the service, and returns those of the caller. If more than
// half of the instances that the caller was using are unhealthy only because their lease expired,
// these are healthy in the result. Their field Expired stays true.
//
// unreachable reports whether the last connection to an instance has failed.
// Such an instance is not kept until it was healthy again.
func (k *Keeper) Apply(instances []registry.Instance, unreachable func(id string) bool) []registry.Instance {
	healthy, expired := k.remember(instances, unreachable)
	result, kept := instances, 0
	if len(expired) > healthy {
		result = slices.Clone(instances)
		for _, n := range expired {
			u := k.used[instances[n].ID]
			if u.dropped {
				continue
			}
			result[n] = *u.instance
			u.unusedSince = time.Time{}
			result[n].Expired = true
			kept++
		}
	}
	k.log(kept, healthy)
	return result
}

func (k *Keeper) matches(i *registry.Instance) bool { return k.Filter == nil || k.Filter.Match(i) }

// remember updates k.used. Of the instances that the caller was using, it returns how many are
// healthy, and the positions of the expired ones.
func (k *Keeper) remember(instances []registry.Instance, unreachable func(string) bool) (healthy int, expired []int) {
	used := make(map[string]*usedInstance, len(k.used))
	for n := range instances {
		i := &instances[n]
		if i.Discoverable() && k.matches(i) {
			healthy++
			if i.Lease != nil {
				used[i.ID] = &usedInstance{instance: i}
			}
			continue
		}
		u := k.used[i.ID]
		if u == nil || u.instance.Incarnation != i.Incarnation {
			continue
		}
		if u.unusedSince.IsZero() {
			u.unusedSince = time.Now()
		}
		if time.Since(u.unusedSince) > forgetAfter+time.Duration(u.instance.Lease.TTL) {
			continue
		}
		used[i.ID] = u
		u.dropped = u.dropped || unreachable(i.ID)
		if i.OnlyExpired() {
			expired = append(expired, n)
		}
	}
	k.used = used
	return healthy, expired
}

func (k *Keeper) log(kept, healthy int) {
	wasKeeping := k.keeping
	k.keeping = kept > 0
	switch {
	case k.Logger == nil || k.keeping == wasKeeping:
	case k.keeping:
		k.Logger.Warn("keeping expired instances in rotation because most of the service's leases have expired",
			"hint", "the instances may still be healthy; check whether their heartbeats can reach the registry",
			"service", k.Service, "kept", kept, "healthy", healthy)
	default:
		k.Logger.Info("no longer keeping expired instances in rotation",
			"service", k.Service, "healthy", healthy)
	}
}
