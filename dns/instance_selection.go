package dns

import (
	"encoding/json/v2"
	"iter"
	"slices"
	"strings"

	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

// selectInstances returns the instances that a discovery returns for the name of a service. Each
// has the port that the name asks for. isParent reports whether a longer name has instances, as
// v1.2.web.service does for 2.web.service.
func (n name) selectInstances(all iter.Seq[*registry.Instance]) (selected []*registry.Instance, isParent bool) {
	selected = make([]*registry.Instance, 0, 16)
	tagSuffix := "." + n.tag
	isBelow := func(tag string) bool { return strings.HasSuffix(strings.ToLower(tag), tagSuffix) }
	for i := range all {
		if !i.Discoverable() {
			continue
		}
		i = atPort(i, n.port)
		switch {
		case i == nil:
		case n.tag == "" || node.HasTags(i, n.tag):
			selected = append(selected, i)
		case slices.ContainsFunc(i.Tags, isBelow):
			isParent = true
		}
	}
	return selected, isParent
}

// atPort returns the instance with a named port in place of its default one, or nil if it has no
// such port. Only a registration through Consul's API can name ports.
func atPort(i *registry.Instance, portName string) *registry.Instance {
	if portName == "" {
		return i
	}
	var details struct {
		Ports []struct {
			Name string
			Port int
		}
	}
	if i.Consul == nil || json.Unmarshal([]byte(i.Consul.Details), &details) != nil {
		return nil
	}
	for _, p := range details.Ports {
		if strings.EqualFold(p.Name, portName) {
			moved := *i
			moved.Port = p.Port
			return &moved
		}
	}
	return nil
}
