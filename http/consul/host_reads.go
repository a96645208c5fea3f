package consul

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"net/netip"
	"strings"

	"github.com/musterhq/muster/internal/registry/consulhost"
	"github.com/musterhq/muster/node"
)

// wireNode is a host as Consul shows it.
type wireNode struct {
	ID              string
	Node            string
	Address         string
	Datacenter      string
	TaggedAddresses map[string]string
	Meta            map[string]string
	Locality        *locality `json:",omitzero"`
	CreateIndex     uint64
	ModifyIndex     uint64
}

type locality struct{ Region, Zone string }

// nodeDetails are the fields of catalog/register that Muster stores as JSON in the record of a
// host, to return them later.
type nodeDetails struct {
	ID              string            `json:",omitzero"`
	Node            string            // as it was sent
	TaggedAddresses map[string]string `json:",omitempty"`
	Locality        *locality         `json:",omitzero"`
}

// isExternal reports whether a host comes from the catalog's endpoints.
// In Consul, such a node has no agent.
func isExternal(host node.Host) bool {
	if host.Member != nil || host.Record == nil {
		return false
	}
	return host.Record.Consul != nil && host.Record.Consul.Details != ""
}

// nameOf returns the name under which a host is shown.
func nameOf(host node.Host) string {
	if isExternal(host) && host.Name == host.Key {
		return cmp.Or(decodeDetails[nodeDetails](host.Record.Consul.Details).Node, host.Name)
	}
	return host.Name
}

func (c *call) showNode(host node.Host) wireNode {
	n := wireNode{
		Node:        host.Name,
		Address:     host.Address,
		Datacenter:  c.node.Datacenter(),
		CreateIndex: 1,
		ModifyIndex: 1,
	}
	if isExternal(host) {
		details := decodeDetails[nodeDetails](host.Record.Consul.Details)
		n.ID = details.ID
		n.Node = nameOf(host)
		n.TaggedAddresses = details.TaggedAddresses
		n.Locality = details.Locality
		n.Meta = host.Record.Metadata
		n.CreateIndex = host.Record.CreateIndex
		n.ModifyIndex = host.Record.ModifyIndex
	} else {
		n.TaggedAddresses = map[string]string{"lan": host.Address, "wan": host.Address}
		for _, tag := range addressTags(host.Address) {
			n.TaggedAddresses[tag] = host.Address
		}
	}

	if host.Member != nil {
		n.Meta = map[string]string{"consul-version": version, "consul-network-segment": ""}
		maps.Copy(n.Meta, host.Member.Metadata)
	}
	if n.ID == "" {
		n.ID = nodeID(host.Name)
	}
	return n
}

// nodeID returns a UUID that depends only on the name of a host.
// Traefik uses this ID to tell the instances of different hosts apart.
func nodeID(name string) string {
	b := sha256.Sum256([]byte(name))
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:16])
}

// addressTags returns the tags under which Consul repeats an IP address. A host name has none.
func addressTags(address string) []string {
	ip, err := netip.ParseAddr(address)
	if err != nil {
		return nil
	}
	if ip.Is4() {
		return []string{"lan_ipv4", "wan_ipv4"}
	}
	return []string{"lan_ipv6", "wan_ipv6"}
}

// hasNodeMeta reports whether a host has all the metadata that the parameter node-meta asks for.
func (c *call) hasNodeMeta(host node.Host) bool {
	if !c.params.Has("node-meta") {
		return true
	}
	meta := c.showNode(host).Meta
	for _, pair := range c.params["node-meta"] {
		key, want, _ := strings.Cut(pair, ":")
		if value, ok := meta[key]; !ok || value != want {
			return false
		}
	}
	return true
}

// allHosts returns the hosts that have the metadata which the call asks for.
// It reads all instances.
func (c *call) allHosts(l *list, hosts node.Hosts) map[string]node.Host {
	all := map[string]node.Host{}
	for _, host := range hosts.Listed() {
		all[host.Key] = host
	}
	for i := range l.from(hosts.AllInstances()) {
		if _, ok := all[consulhost.Of(i)]; !ok {
			// The name shares its memory with the whole instance.
			// Without a copy, the map would keep all of it alive.
			name := strings.Clone(consulhost.Of(i))
			host, _ := hosts.Visible(hosts.Named(name))
			all[host.Key] = host
		}
	}
	maps.DeleteFunc(all, func(_ string, host node.Host) bool { return !c.hasNodeMeta(host) })
	return all
}

func catalogNodes(c *call) (Response, error) {
	return serveAll[wireNode](c, func(l *list, _ node.View, hosts node.Hosts) []byte {
		for key, host := range c.allHosts(l, hosts) {
			l.add(c.showNode(host), strings.ToLower(host.Name), key)
		}
		return l.array()
	})
}

func catalogNode(c *call) (Response, error) {
	return c.serveNode((*list).object, "null")
}

func catalogNodeServices(c *call) (Response, error) {
	return c.serveNode((*list).array, `{"Node":null,"Services":null}`)
}

// serveNode responds with the host in the path and its instances.
func (c *call) serveNode(join func(*list) []byte, ifUnknown string) (Response, error) {
	if c.argument == "" {
		return Response{}, badRequest("Missing node name")
	}
	return serveAll[wireService](c, func(l *list, _ node.View, hosts node.Hosts) []byte {
		host, exists := hosts.Visible(hosts.Named(c.argument))

		taken := map[string]bool{}
		for i := range l.from(hosts.AllInstances()) {
			if consulhost.Of(i) != host.Key {
				continue
			}
			s := showService(i)
			key := s.ID
			if taken[key] { // The IDs of the native API are unique only within a service.
				key = i.Service + "/" + s.ID
			}
			taken[key] = true
			l.add(s, key)
		}

		if len(taken) == 0 && !exists {
			return []byte(ifUnknown)
		}
		return fmt.Appendf(nil, `{"Node":%s,"Services":%s}`, encode(c.showNode(host)), join(l))
	})
}
