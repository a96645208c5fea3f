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
	var hasConsulInstance bool
	var others, sum int
	for i := range instances {
		switch {
		case !isFromConsul(i):
			others++
			sum += cmp.Or(max(i.Weight, 0), registry.DefaultWeight) // A static list is not normalized.
		case i.Weight == ConsulDefault:
			hasConsulInstance = true
		default:
			return Unchanged
		}
	}
	if !hasConsulInstance || others == 0 {
		return Unchanged
	}
	return Scale(math.Round(float64(sum) / float64(others)))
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
