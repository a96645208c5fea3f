package node

import (
	"iter"
	"net/netip"
	"slices"
	"strings"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/registry/consulhost"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/registry/weight"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// Host is a machine with instances, which Consul calls a node. Muster has no agents, so a host is
// the source address of a call, or a name that a client of Consul's catalog has chosen. See
// decision 26.
type Host struct {
	Key     string // as in [registry.Consul.Host]
	Name    string // the name of the member, or the key if the host has no member
	Address string

	Member *MemberHost        // the node of the cluster that runs there, or nil
	Record *registry.Instance // see package consulhost; nil if there is none

	Maintenance *catalog.HostMaintenance // nil unless the host is in maintenance
}

// isStored reports whether the state has the host itself, and not only instances on it.
func (h Host) isStored() bool { return h.Record != nil || h.Maintenance != nil }

// hasChecks reports whether Consul's API shows checks of the host that a client has caused. A
// maintenance is shown as such a check.
func (h Host) hasChecks() bool {
	if h.Maintenance != nil {
		return true
	}
	return h.Record != nil && len(h.Record.Checks) > 0
}

// canonicalHost returns the key of a host with a name or an address.
func canonicalHost(name string) string {
	name = registry.FoldName(strings.TrimRight(name, "."))
	if ip, err := netip.ParseAddr(name); err == nil {
		return ip.Unmap().WithZone("").String()
	}
	return name
}

// Hosts finds the hosts of a [View]. It must not be used concurrently.
type Hosts struct {
	view    View
	members *memberList

	// records caches the records of hosts by key, so that a record is not decoded again for each
	// instance on its host. The map is nil if no host has a record.
	records map[string]*registry.Instance
}

// Hosts returns the hosts, with the members as they are now.
func (v View) Hosts() Hosts {
	h := Hosts{view: v, members: v.node.members()}
	if v.state.Service(registry.HostService) != nil {
		h.records = map[string]*registry.Instance{}
	}
	return h
}

// Version identifies the members and the outputs of the hosts' checks. Together with the version of
// a service it decides what [Hosts.Of] returns for its instances.
func (h Hosts) Version() uint64 { return h.members.version + h.view.state.HostOutputs() }

// Of returns the host of an instance that the caller has read. The result has a record and a
// maintenance only if the instance was registered through Consul's API.
func (h Hosts) Of(i *registry.Instance) Host {
	if i.Consul == nil {
		return h.describe(Host{Key: i.Address})
	}
	return h.withKey(i.Consul.Host)
}

func (h Hosts) withKey(key string) Host {
	record, decoded := h.records[key]
	if !decoded && h.records != nil {
		record = h.view.state.HostRecord(key)
		h.records[key] = record
	}
	return h.withRecord(key, record)
}

func (h Hosts) withRecord(key string, record *registry.Instance) Host {
	return h.describe(Host{Key: key, Record: record, Maintenance: h.view.state.HostMaintenance(key)})
}

// describe sets the name, the address and the member of a host.
func (h Hosts) describe(host Host) Host {
	host.Member = h.members.find(host.Key)
	if host.Member != nil {
		host.Name = host.Member.ID
		host.Address = host.Member.Address
		return host
	}

	host.Name = host.Key
	if host.isStored() && h.members.named(host.Key) != nil {
		host.Name += "." // see [Hosts.Named]
	}
	host.Address = host.Key
	if host.Record != nil {
		host.Address = host.Record.Address
	}
	return host
}

// OfCaller returns the host from which the caller has sent its request.
func (h Hosts) OfCaller() Host { return h.withKey(h.members.keyOf(h.view.caller)) }

// keyOf returns the key of a caller's host. A call from 127.0.0.1 or ::1 comes from the machine of
// this node. If this node has an address in 127.0.0.0/8, all nodes run on this machine. They must
// then all return the same key, although their addresses may differ.
func (l *memberList) keyOf(caller Caller) string {
	switch key := canonicalHost(caller.Address); {
	case key != "127.0.0.1" && key != "::1":
		return key
	case consulhost.IsNamed(l.own), strings.HasPrefix(l.own, "127."):
		return "127.0.0.1"
	default:
		return canonicalHost(l.own)
	}
}

// HostOf is like [Hosts.OfCaller], but also works before the node has caught up. The host has no
// record and no maintenance.
func (n *Node) HostOf(caller Caller) (Host, error) {
	members := n.members()
	return Hosts{members: members}.describe(Host{Key: members.keyOf(caller)}), n.authorizeAny(caller)
}

// Named returns the host with a name, ignoring case.
// The host may not exist, or may be hidden from the caller: use [Hosts.Visible] for reads.
//
// The name of a member always means the member. If another host had that name before the member
// joined, that host is from then on named with a dot at the end.
func (h Hosts) Named(name string) Host {
	host := h.withKey(canonicalHost(name))
	meansEarlierHost := host.isStored() && strings.HasSuffix(name, ".")
	if m := h.members.named(host.Key); m != nil && !meansEarlierHost {
		return h.withKey(m.HostKey)
	}
	return host
}

// Visible returns what the caller may see of a host, and whether the host exists for it. That needs
// the permission to read all hosts, or a readable instance of Consul's API on the host. A native
// instance is not enough, because it can have any address.
func (h Hosts) Visible(host Host) (_ Host, exists bool) {
	isListed := host.Member != nil || host.isStored()
	if isListed && h.maySeeAll() {
		return host, true
	}
	if host.Member != nil && h.view.mayRead(MembersService) {
		return host, true
	}
	for range h.Instances(host) {
		return host, true
	}
	return h.describe(Host{Key: host.Key}), false
}

func (h Hosts) maySeeAll() bool {
	return h.view.node.allows(h.view.caller, auth.Read, registry.HostService)
}

// Listed returns the members and the hosts with a record or a maintenance, if the caller may read
// all hosts. Other hosts exist through instances.
func (h Hosts) Listed() (hosts []Host) {
	if !h.maySeeAll() {
		return nil
	}
	for _, m := range h.members.all {
		hosts = append(hosts, h.withKey(m.HostKey))
	}
	if records := h.view.state.Service(registry.HostService); records != nil {
		for record := range records.Instances() {
			if h.members.find(consulhost.Of(record)) == nil {
				hosts = append(hosts, h.withRecord(consulhost.Of(record), record))
			}
		}
	}
	for m := range h.view.state.HostMaintenances() {
		if host := h.withKey(m.Host); host.Member == nil && host.Record == nil {
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// InService yields the instances of a service, if the caller may read it.
// For [MembersService], it also yields one for each member that is alive.
func (h Hosts) InService(name string) iter.Seq[*registry.Instance] {
	var services []*catalog.Service
	if s := h.view.state.Service(name); s != nil && h.view.mayRead(name) {
		services = append(services, s)
	}
	return h.instancesOf(slices.Values(services), name == MembersService)
}

// VersionOf returns the version of a service that alone decides what [Hosts.InService] yields. It is
// nil if the service has no instances, may not be read, or is [MembersService].
func (h Hosts) VersionOf(name string) *catalog.Service {
	if name == MembersService || !h.view.mayRead(name) {
		return nil
	}
	return h.view.state.Service(name)
}

// ScaleOf returns the scale for the weights of a service.
func (h Hosts) ScaleOf(name string) weight.Scale {
	if s := h.view.state.Service(name); s != nil {
		return weight.ScaleOf(s.Instances())
	}
	return weight.Unchanged
}

// AllInstances yields all instances that the caller may read, including those of [MembersService].
func (h Hosts) AllInstances() iter.Seq[*registry.Instance] {
	return h.instancesOf(h.view.Services(), true)
}

func (h Hosts) instancesOf(services iter.Seq[*catalog.Service], withMembers bool) iter.Seq[*registry.Instance] {
	return func(yield func(*registry.Instance) bool) {
		for n := range h.members.all {
			m := &h.members.all[n]
			listed := withMembers && m.Alive && h.view.mayRead(MembersService)
			if listed && !yield(h.instanceOf(m)) {
				return
			}
		}
		for s := range services {
			for i := range withoutSplit(s) {
				if !yield(i) {
					return
				}
			}
		}
	}
}

func (h Hosts) instanceOf(m *MemberHost) *registry.Instance {
	i := &registry.Instance{
		Service:     MembersService,
		Address:     m.Address,
		Port:        PortOf(m.Peer),
		Weight:      1,
		CreateIndex: 1,
		Consul:      &registry.Consul{Host: m.HostKey, ID: MembersService, WarningWeight: 1},
	}
	state := h.view.state
	follow := operation.FollowHost{Record: state.HostRecord(m.HostKey), MaintenanceFor: state.MaintenanceFor}
	i, _ = follow.Next(i, registry.Revision{Index: 1}) // can't fail
	return i
}

// HasTags reports whether an instance has all tags, ignoring case.
func HasTags(i *registry.Instance, tags ...string) bool {
	for _, want := range tags {
		if !slices.ContainsFunc(i.Tags, func(tag string) bool { return strings.EqualFold(tag, want) }) {
			return false
		}
	}
	return true
}

// Instances yields the instances of Consul's API on a host.
func (h Hosts) Instances(host Host) iter.Seq[*registry.Instance] {
	return func(yield func(*registry.Instance) bool) {
		for i := range h.view.state.OnHost(host.Key) {
			if h.view.mayRead(i.Service) && !yield(i) {
				return
			}
		}
	}
}

// AgentInstance returns the instance that has one of Consul's IDs on the caller's host, or nil.
// The error is a refusal.
func (h Hosts) AgentInstance(id string) (*registry.Instance, error) {
	for i := range h.view.state.WithConsulID(id, h.OfCaller().Key) {
		return i, h.view.authorizeUnnamedService(auth.Read, i.Service)
	}
	return nil, nil
}

// AgentCheck is like [Hosts.AgentInstance] for the ID of a check that the caller wants to change.
// The result may be the record of the caller's host.
func (h Hosts) AgentCheck(id string) (*registry.Instance, error) {
	for i := range h.view.state.WithCheck(id, h.OfCaller().Key) {
		return i, h.view.authorizeUnnamedService(auth.Write, i.Service)
	}
	return nil, nil
}
