package node

import (
	"slices"
	"strings"

	"github.com/musterhq/muster/registry"
)

// Weights has what an instance contributes to the weight in its SRV record. It shares no memory with
// the instance.
//
// An instance of Consul's API has its warning weight while a check of the instance or of its host
// warns. The host is left to [Hosts.CurrentWeight], because reading its record is slow, and an answer
// has room for only a few instances.
type Weights struct {
	own       uint16
	onWarning uint16
	host      string // the key of the host whose warnings count, or ""
}

// WeightsOf returns the weights of an instance.
func WeightsOf(i *registry.Instance) Weights {
	switch {
	case i.Consul == nil:
		return Weights{own: uint16(i.Weight)}
	case i.Consul.WarningWeight == i.Weight, warns(i):
		return Weights{own: uint16(i.Consul.WarningWeight)}
	default:
		return Weights{
			own:       uint16(i.Weight),
			onWarning: uint16(i.Consul.WarningWeight),
			host:      strings.Clone(i.Consul.Host),
		}
	}
}

// CurrentWeight returns the weight that an instance has with the present checks of its host.
func (h Hosts) CurrentWeight(w Weights) uint16 {
	if w.host != "" && warns(h.withKey(w.host).Record) {
		return w.onWarning
	}
	return w.own
}

// warns reports whether a check of an instance warns. The instance can be nil.
func warns(i *registry.Instance) bool {
	return i != nil && slices.ContainsFunc(i.Checks, func(c registry.Check) bool { return c.Warns() })
}
