// Package weight reconciles Consul's default weight, 1, with [registry.DefaultWeight].
//
// Consul does not distinguish its default from an explicit 1, so the registry stores weights as
// they are. The following rule applies wherever they take effect: if all instances of a service
// that come from Consul have the weight 1, they count with the mean weight of its other instances.
// All registered instances take part, so that a change of health does not change any weight.
//
// Nodes and callers share this package, so that a rollout expects the shares that the load
// balancers give. The replicated state depends on the rule, so a change needs a command version.
package weight

import (
	"cmp"
	"iter"
	"math"
	"strings"

	"github.com/musterhq/muster/registry"
)

// ConsulDefault is the weight of an instance that is registered in Consul without one.
const ConsulDefault = 1

// 'muster sync consul' marks its copies with an owner that has this prefix. Package registrar
// defines both names, but the nodes must not import it.
const (
	ownerKey    = "muster.owner"
	ownerPrefix = "consul:"
)

// Scale is the factor for the weights of a service's instances from Consul.
type Scale int

// Unchanged is the scale of a service whose weights all count as they are stored.
const Unchanged Scale = 1

// ScaleOf returns the scale for a service, given all its instances.
func ScaleOf(instances iter.Seq[*registry.Instance]) Scale {
	var t Tally
	for i := range instances {
		if t.add(i, 1); t.explicit > 0 {
			break // No other instance can change the result.
		}
	}
	return t.Scale()
}

// Tally follows the scale of a service while its instances change. The zero value has no instances.
type Tally struct {
	byDefault, explicit int // instances from Consul with the weight 1, and with another
	others, otherWeight int // the number of the other instances, and the sum of their weights
}

// Replace counts an instance instead of another. Either can be nil.
func (t *Tally) Replace(old, current *registry.Instance) {
	t.add(old, -1)
	t.add(current, 1)
}

func (t *Tally) add(i *registry.Instance, times int) {
	switch {
	case i == nil:
	case !isFromConsul(i):
		t.others += times
		t.otherWeight += times * cmp.Or(max(i.Weight, 0), registry.DefaultWeight) // A static list is not normalized.
	case i.Weight == ConsulDefault:
		t.byDefault += times
	default:
		t.explicit += times
	}
}

// Scale returns the scale for the instances that are counted.
func (t *Tally) Scale() Scale {
	allHaveDefault := t.byDefault > 0 && t.explicit == 0
	if !allHaveDefault || t.others == 0 {
		return Unchanged
	}
	return Scale(math.Round(float64(t.otherWeight) / float64(t.others)))
}

// Apply returns an instance with the weights that it counts with. That is i itself, or a shallow
// copy.
func (s Scale) Apply(i *registry.Instance) *registry.Instance {
	if s == Unchanged || !isFromConsul(i) {
		return i
	}
	scaled := *i
	scaled.Weight *= int(s)
	if i.Consul != nil {
		scaled.Consul = new(*i.Consul)
		scaled.Consul.WarningWeight = min(i.Consul.WarningWeight*int(s), math.MaxUint16)
	}
	return &scaled
}

func isFromConsul(i *registry.Instance) bool {
	return i.ConsulAPI || strings.HasPrefix(i.Metadata[ownerKey], ownerPrefix)
}
