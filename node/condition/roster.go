package condition

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/registry/eligible"
	"github.com/musterhq/muster/internal/registry/sitecopy"
	"github.com/musterhq/muster/internal/registry/weight"
	"github.com/musterhq/muster/node/calls"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// roster is what the registry alone says about a service. It is computed once for each version of
// the service, and is then immutable. It has no strings of instances; see [catalog.Summary].
type roster struct {
	instances, receiving int
	idle                 map[string]api.IdleReason
	split                registry.Split

	onlyRejected bool // all receiving instances have a rejected version
	lacksMTLS    bool // an instance is idle because it has no identity

	// These groups are disjoint. The lost instances are unhealthy, or have an unknown status although
	// they are not starting. They include those that self-preservation keeps in discovery.
	lost, starting, maintenance group
	expired                     int // the lost instances whose only fault is an expired lease

	longestTTL  time.Duration // of the leases of the receiving instances
	places      places
	copiedSince time.Time // zero unless copies from other sites receive traffic
	problems    []string  // for [api.ServiceCondition.Message]
}

// group counts the instances that are in some state.
type group struct {
	count       int
	first, last time.Time // when one of them entered the state
}

func groupOf(instances []*registry.Instance) (g group) {
	for _, i := range instances {
		since := i.StatusSince.Time()
		if n := slices.IndexFunc(i.Checks, func(c registry.Check) bool { return c.Preserved }); n >= 0 {
			since = i.Checks[n].ChangedAt.Time() // The status of the instance has not changed.
		}
		if g.count == 0 || since.Before(g.first) {
			g.first = since
		}
		if since.After(g.last) {
			g.last = since
		}
		g.count++
	}
	return g
}

var noInstances = new(roster)

// rosterOf accepts nil for a service without instances.
func rosterOf(s *catalog.Service) *roster {
	if s == nil {
		return noInstances
	}
	return catalog.Summary(s, newRoster)
}

// sorted has the instances of a service by their state.
type sorted struct {
	receiving, unhealthy, unknown, starting, maintenance []*registry.Instance

	preserved, copies []*registry.Instance // among the receiving ones

	withoutIdentity []*registry.Instance // see [api.IdleNoIdentity]
	spare           []*registry.Instance // of rejected versions, in any status, while others take the traffic
}

func newRoster(s *catalog.Service) *roster {
	policy := s.Policy()
	r := &roster{instances: s.Len()}
	var all sorted
	all.receiving = r.divideTraffic(s)
	isRejected := func(i *registry.Instance) bool { return eligible.IsRejected(policy, i) }
	r.receiving = len(all.receiving)
	r.onlyRejected = r.receiving > 0 && len(filter(all.receiving, isRejected)) == r.receiving
	all.preserved = filter(all.receiving, (*registry.Instance).Preserved)
	all.copies = filter(all.receiving, sitecopy.Serves)

	for i := range s.Instances() {
		hasAlternative := r.receiving > 0 && !r.onlyRejected
		switch {
		case i.Maintenance.Enabled:
			all.maintenance = append(all.maintenance, i)
		case r.idle[i.ID] == api.IdleNoIdentity:
			all.withoutIdentity = append(all.withoutIdentity, i)
		case hasAlternative && isRejected(i):
			all.spare = append(all.spare, i)
		case i.Status == registry.Healthy:
		case i.Status == registry.Unhealthy:
			all.unhealthy = append(all.unhealthy, i)
		case isStarting(i):
			all.starting = append(all.starting, i)
		default:
			all.unknown = append(all.unknown, i)
		}
	}
	r.lacksMTLS = len(all.withoutIdentity) > 0
	r.lost = groupOf(slices.Concat(all.unhealthy, all.unknown, all.preserved))
	r.starting = groupOf(all.starting)
	r.maintenance = groupOf(all.maintenance)
	r.expired = len(filter(all.unhealthy, (*registry.Instance).OnlyExpired))
	for _, i := range all.receiving {
		if i.Lease != nil {
			r.longestTTL = max(r.longestTTL, time.Duration(i.Lease.TTL))
		}
	}
	for _, i := range all.copies {
		if since := sitecopy.Since(i); r.copiedSince.IsZero() || since.Before(r.copiedSince) {
			r.copiedSince = since
		}
	}
	isSound := func(i *registry.Instance) bool { return i.Status == registry.Healthy && !i.Preserved() }
	r.places = locate(slices.Concat(all.unhealthy, all.preserved), filter(slices.Collect(s.Instances()), isSound))
	r.problems = r.describe(all)
	return r
}

// divideTraffic returns the instances to which a load balancer sends calls. It sets the split and
// the idle instances. The balancers in package lb follow the same steps, and a test compares the two.
func (r *roster) divideTraffic(s *catalog.Service) (receiving []*registry.Instance) {
	policy := s.Policy()
	isStale := eligible.Stale(policy, s.Instances())
	scale := weight.ScaleOf(s.Instances())
	var callable []*registry.Instance
	for i := range s.Instances() {
		switch {
		case !i.Discoverable():
		case isStale(i):
			r.setIdle(i, api.IdleStale)
		case policy.AccessRules().Enforced() && !i.Identity:
			r.setIdle(i, api.IdleNoIdentity)
		default:
			callable = append(callable, scale.Apply(i))
		}
	}

	candidates := eligible.WithoutInvalidVersions(policy, callable, func(i *registry.Instance) *registry.Instance {
		return i
	})
	split := policy.EffectiveSplit(slices.Values(candidates))
	receiving = filter(candidates, func(i *registry.Instance) bool { return split.Share(i.Version()) > 0 })
	if len(receiving) == 0 { // If all instances have a share of 0, they are better than none.
		receiving = candidates
	}
	for version, share := range split {
		if r.split == nil {
			r.split = registry.Split{}
		}
		r.split[strings.Clone(version)] = share
	}

	for _, i := range callable {
		_, receives := slices.BinarySearchFunc(receiving, i, byID)
		switch {
		case receives:
		case eligible.IsRejected(policy, i):
			r.setIdle(i, api.IdleRejected)
		default:
			r.setIdle(i, api.IdleNoShare)
		}
	}
	return receiving
}

func byID(a, b *registry.Instance) int { return cmp.Compare(a.ID, b.ID) }

func (r *roster) setIdle(i *registry.Instance, reason api.IdleReason) {
	if r.idle == nil {
		r.idle = map[string]api.IdleReason{}
	}
	r.idle[strings.Clone(i.ID)] = reason
}

// receives reports whether an instance of the roster's service gets traffic. It can be nil.
func (r *roster) receives(i *registry.Instance) bool {
	return i != nil && i.Discoverable() && r.idle[i.ID] == ""
}

// onlyLacksHeartbeats reports whether callers may still be using instances although none is healthy;
// see package internal/lb/expired.
func (r *roster) onlyLacksHeartbeats() bool { return r.receiving == 0 && r.expired > 0 }

// isStarting reports whether an instance with an unknown status waits for its first check.
func isStarting(i *registry.Instance) bool {
	hasNoResult := func(c registry.Check) bool { return c.Status == registry.Unknown && c.Output == "" }
	return i.Reported.Status != registry.Unknown && slices.ContainsFunc(i.Checks, hasNoResult)
}

func filter(instances []*registry.Instance, keep func(*registry.Instance) bool) (kept []*registry.Instance) {
	for _, i := range instances {
		if keep(i) {
			kept = append(kept, i)
		}
	}
	return kept
}

// InRotation returns the [calls.InRotation] for a state.
func InRotation(state *catalog.State) calls.InRotation {
	return func(service, id string, since time.Time) bool {
		s := state.Service(service)
		if s == nil {
			return false
		}
		i := s.Get(id)
		return rosterOf(s).receives(i) && !i.StatusSince.Time().After(since)
	}
}

// WithoutHeartbeats returns the services whose condition depends on their successful calls, and not
// only on the failed ones: all their leases have expired, but callers may still be using them.
func WithoutHeartbeats(state *catalog.State) (services []string) {
	for s := range state.Services() {
		if s.Expired() > 0 && rosterOf(s).onlyLacksHeartbeats() {
			services = append(services, s.Name())
		}
	}
	return services
}
