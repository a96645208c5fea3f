package dns

import (
	"encoding/json/v2"
	"iter"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

// selector has the parts of a question that decide which endpoints of a service answer it.
type selector struct {
	tag, port    string // as in [name]
	questionType uint16
}

// selection is what a selector finds in one version of a service.
type selection struct {
	deck

	// exists reports whether the name exists, even if it has no records of the type. A resolver that
	// gets NXDOMAIN for a name takes all names below it to be missing too (RFC 8020).
	exists bool

	bytes int // an estimate of its memory and that of its selector
}

// selectFrom reads all instances of a service.
func (by selector) selectFrom(hosts node.Hosts, service string) *selection {
	instances, isParent := by.selectInstances(hosts.InService(service))
	s := &selection{exists: len(instances) > 0 || isParent}
	if by.questionType == dns.TypeSRV {
		s.all = endpointsOf(instances)
		scale := hosts.ScaleOf(service)
		for n, i := range instances {
			s.all[n].port = uint16(i.Port)
			s.all[n].weights = node.WeightsOf(scale.Apply(i))
		}
	} else {
		addressOf := func(i *registry.Instance) string { return i.Address }
		s.all = endpointsOf(keepAnswers(instances, addressOf, by.questionType))
	}

	s.bytes = selectionBytes + len(by.tag) + len(by.port)
	for n := range s.all {
		s.bytes += endpointBytes + len(s.all[n].address)
	}
	return s
}

// endpointsOf returns endpoints with only the addresses of the instances. It copies these into one
// string, because each address would keep a whole registration in memory.
func endpointsOf(instances []*registry.Instance) []endpoint {
	length := 0
	for _, i := range instances {
		length += len(i.Address)
	}
	var text strings.Builder
	text.Grow(length)
	endpoints := make([]endpoint, len(instances))
	for n, i := range instances {
		start := text.Len()
		text.WriteString(i.Address)
		endpoints[n].address = text.String()[start:]
	}
	return endpoints
}

// selectInstances returns the instances that a discovery returns for the name of a service. Each
// has the port that the name asks for. isParent reports whether a longer name has instances, as
// v1.2.web.service does for 2.web.service.
func (by selector) selectInstances(all iter.Seq[*registry.Instance]) (selected []*registry.Instance, isParent bool) {
	selected = make([]*registry.Instance, 0, 16)
	tagSuffix := "." + by.tag
	isBelow := func(tag string) bool { return strings.HasSuffix(strings.ToLower(tag), tagSuffix) }
	for i := range all {
		if !i.Discoverable() {
			continue
		}
		i = atPort(i, by.port)
		switch {
		case i == nil:
		case by.tag == "" || node.HasTags(i, by.tag):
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
