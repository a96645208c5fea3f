package roster

import (
	"slices"

	"github.com/musterhq/muster/internal/registry/eligible"
	"github.com/musterhq/muster/internal/registry/weight"
	"github.com/musterhq/muster/registry"
)

// Callable prepares the instances of a service for a load balancer. It marks as being in
// maintenance those that are [eligible.Stale], and those that the access rules make callers skip.
// It gives each the weight that it counts with; see package weight.
//
// The zero value is ready to use. It is not safe for concurrent use.
type Callable struct {
	instances List
	byAddress ByAddress
	weights   weight.Tally

	policy *registry.Policy
	scale  weight.Scale
	result List // for the policy and the scale
}

// Update takes all instances of the service, and returns them as prepared. The policy can be nil.
func (c *Callable) Update(policy *registry.Policy, instances List) List {
	changes := instances.Since(c.instances)
	c.instances = instances
	for _, change := range changes {
		c.weights.Replace(change.Old, change.New)
	}
	affected, removed := c.byAddress.Apply(changes)
	if scale := c.weights.Scale(); policy != c.policy || scale != c.scale {
		c.policy = policy
		c.scale = scale
		affected = c.byAddress.groups
	}

	var prepared []*registry.Instance
	for _, group := range affected {
		isStale := eligible.Stale(policy, slices.Values(group))
		for _, i := range group {
			prepared = append(prepared, c.prepare(i, isStale(i)))
		}
	}
	c.result = c.result.With(removed, prepared)
	return c.result
}

// prepare returns i itself, or a shallow copy.
func (c *Callable) prepare(i *registry.Instance, isStale bool) *registry.Instance {
	i = c.scale.Apply(i)
	switch {
	case c.policy.AccessRules().Enforced() && !i.Identity:
		return inMaintenance(*i, "access rules are enforced, but the instance has no mTLS identity")
	case isStale:
		return inMaintenance(*i, eligible.StaleReason)
	default:
		return i
	}
}

func inMaintenance(i registry.Instance, reason string) *registry.Instance {
	i.Maintenance = registry.Maintenance{Enabled: true, Reason: reason}
	return &i
}
