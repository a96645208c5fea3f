package node

import (
	"iter"
	"net/netip"
	"slices"
	"strings"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/consulhost"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// Host is a machine with instances, which Consul calls a node. Muster has no agents, so a host is the source address of a call,
// or a name that a client of Consul's catalog has chosen. See decision 26.
type Host struct {
	Key     string // as in [registry.Consul.Host]
	Name    string // that of the member, or else the key
	Address string

	Member *MemberHost        // the node of the cluster that runs there, or nil
	Record *registry.Instance // see package consulhost; nil if there is none
}

func canonicalHost(name string) string {
	if ip, err := netip.ParseAddr(name); err == nil {
		return ip.Unmap().WithZone("").String()
	}
	return strings.ToLower(name)
}

// Hosts finds the hosts of a [View]. It must not be used concurrently.
type Hosts struct {
	view    View
	members *memberList
	records map[string]*registry.Instance // each is decoded once, not for each of its instances; nil if no host has one
}

// Hosts returns the hosts, with the members as they are now.
func (v View) Hosts() Hosts {
	h := Hosts{view: v, members: v.node.members()}
	if v.state.Service(registry.HostService) != nil {
		h.records = map[string]*registry.Instance{}
	}
	return h
}

// Version identifies the members and the outputs of the hosts' checks. Together with the version of a service it decides what
// [Hosts.Of] returns for its instances.
func (h Hosts) Version() uint64 { return h.members.version + h.view.state.HostOutputs() }

// Of returns the host of an instance that the caller has read. Records apply only to instances of Consul's API.
func (h Hosts) Of(i *registry.Instance) Host {
	if i.Consul == nil {
		return h.describe(i.Address, nil)
	}
	return h.withKey(i.Consul.Host)
}

func (h Hosts) withKey(key string) Host {
	record, decoded := h.records[key]
	if !decoded && h.records != nil {
		record = h.view.state.HostRecord(key)
		h.records[key] = record
	}
	return h.describe(key, record)
}

func (h Hosts) describe(key string, record *registry.Instance) Host {
	host := Host{Key: key, Name: key, Address: key, Member: h.members.find(key), Record: record}
	if host.Member != nil {
		host.Name, host.Address = host.Member.ID, host.Member.Address
	} else if record != nil {
		host.Address = record.Address
	}
	return host
}

// OfCaller returns the host from which the caller has sent its request.
func (h Hosts) OfCaller() Host { return h.withKey(h.members.keyOf(h.view.caller)) }

// keyOf returns the key of a caller's host. A call from 127.0.0.1 or ::1 comes from the machine of this node. If this node has an
// address in 127.0.0.0/8, all nodes run on this machine, and must name the same host although their addresses may differ.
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

// HostOf is like [Hosts.OfCaller], but also works before the node has caught up. The host has no record.
func (n *Node) HostOf(caller Caller) (Host, error) {
	members := n.members()
	return Hosts{members: members}.describe(members.keyOf(caller), nil), n.authorizeAny(caller)
}

// Named returns the host with a name in any case. It may not exist; see [Hosts.Exists].
func (h Hosts) Named(name string) Host {
	host := h.withKey(canonicalHost(name))
	for _, m := range h.members.all {
		if host.Record == nil && strings.EqualFold(m.ID, name) {
			return h.withKey(m.HostKey)
		}
	}
	return host
}

// Exists reports whether a host is a member, has a record, or has an instance of Consul's API. An anonymous caller sees only hosts
// with an instance that it may read.
func (h Hosts) Exists(host Host) bool {
	for range h.Instances(host) {
		return true
	}
	return (host.Member != nil || host.Record != nil) && h.maySeeAll()
}

func (h Hosts) maySeeAll() bool {
	return h.view.node.config.Access == nil || !h.view.caller.isAnonymous()
}

// MembersAndRecords returns the members and the hosts with a record, unless the caller is anonymous. Other hosts exist through instances.
func (h Hosts) MembersAndRecords() (hosts []Host) {
	if !h.maySeeAll() {
		return nil
	}
	for _, m := range h.members.all {
		hosts = append(hosts, h.withKey(m.HostKey))
	}
	if records := h.view.state.Service(registry.HostService); records != nil {
		for record := range records.Instances() {
			if h.members.find(consulhost.Of(record)) == nil {
				hosts = append(hosts, h.describe(consulhost.Of(record), record))
			}
		}
	}
	return hosts
}

// InService yields the instances of a service, if the caller may read it. For [MembersService], it also yields one for each member
// that is alive.
func (h Hosts) InService(name string) iter.Seq[*registry.Instance] {
	var services []*catalog.Service
	if s := h.view.state.Service(name); s != nil && h.view.mayRead(name) {
		services = append(services, s)
	}
	return h.instancesOf(slices.Values(services), name == MembersService)
}

// AllInstances yields all instances that the caller may read, including those of [MembersService].
func (h Hosts) AllInstances() iter.Seq[*registry.Instance] {
	return h.instancesOf(h.view.Services(), true)
}

func (h Hosts) instancesOf(services iter.Seq[*catalog.Service], withMembers bool) iter.Seq[*registry.Instance] {
	return func(yield func(*registry.Instance) bool) {
		for n := range h.members.all {
			if m := &h.members.all[n]; withMembers && m.Alive && h.view.mayRead(MembersService) && !yield(h.instanceOf(m)) {
				return
			}
		}
		for s := range services {
			for i := range s.Instances() {
				if !yield(i) {
					return
				}
			}
		}
	}
}

func (h Hosts) instanceOf(m *MemberHost) *registry.Instance {
	i := &registry.Instance{
		Service: MembersService, Address: m.Address, Port: PortOf(m.Peer), Weight: 1, CreateIndex: 1,
		Consul: &registry.Consul{Host: m.HostKey, ID: MembersService, WarningWeight: 1},
	}
	return consulhost.ApplyRecord(registry.Revision{Index: 1}, i, h.withKey(m.HostKey).Record)
}

// WeightOf returns the weight of an instance. In Consul's API, it has another one while it or its host has a warning.
func (h Hosts) WeightOf(i *registry.Instance) int {
	warns := func(i *registry.Instance) bool {
		return i != nil && slices.ContainsFunc(i.Checks, func(c registry.Check) bool { return c.Warns() })
	}
	if i.Consul != nil && (warns(i) || warns(h.Of(i).Record)) {
		return i.Consul.WarningWeight
	}
	return i.Weight
}

// HasTags reports whether an instance has all tags, in any case.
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

// AgentInstance returns the instance that the caller means with one of Consul's IDs, or nil. The error is a refusal.
func (h Hosts) AgentInstance(id string) (*registry.Instance, error) {
	return h.resolveID(func(host string) iter.Seq[*registry.Instance] { return h.view.state.WithConsulID(id, host) })
}

// AgentCheck is like [Hosts.AgentInstance] for the ID of a check. The result may be the record of the caller's host.
func (h Hosts) AgentCheck(id string) (*registry.Instance, error) {
	return h.resolveID(func(host string) iter.Seq[*registry.Instance] { return h.view.state.WithCheck(id, host) })
}

// resolveID returns the match on the caller's host. People also deregister instances from their own machines, so it otherwise returns
// the only match on all hosts, unless its ID is the default, which every host may have.
func (h Hosts) resolveID(matches func(host string) iter.Seq[*registry.Instance]) (*registry.Instance, error) {
	for i := range matches(h.OfCaller().Key) {
		if i.Service == registry.HostService {
			return i, h.view.node.authorizeAny(h.view.caller)
		}
		return i, h.view.authorize(i.Service)
	}
	var only *registry.Instance
	for i := range matches("") {
		if only != nil {
			return nil, nil
		}
		only = i
	}
	if only == nil || !only.Consul.Agent || only.Consul.ID == only.Service || only.Service == registry.HostService {
		return nil, nil
	}
	return only, h.view.authorize(only.Service)
}

// authorizeHost checks the permissions for an operation on the record of a host, which changes all instances on the host.
func (n *Node) authorizeHost(caller Caller, record *registry.Instance) error {
	if caller.chain == nil && (caller.token == nil || len(caller.token.Permissions.Write) == 0) { // It may change nothing at all.
		return n.authorize(caller, auth.Write, registry.HostService)
	}
	if record != nil {
		for i := range n.state().OnHost(consulhost.Of(record)) {
			if err := n.authorize(caller, auth.Write, i.Service); err != nil {
				return err
			}
		}
	}
	return n.authorizeAny(caller)
}
