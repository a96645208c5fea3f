package node

import (
	"cmp"
	"encoding/json"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
)

// MembersService is the service under which Consul's API and DNS list the nodes of the cluster that
// are alive.
const MembersService = "consul"

// MemberHost is a node of the cluster, as far as this node knows it without asking.
type MemberHost struct {
	api.Node
	Address string // without a port
	Alive   bool   // it responds to this node

	// HostKey is the key of the member's host, which is usually its address. If several members
	// have the same address, only the first of them uses the address as its key. The other members
	// use their names.
	HostKey string
}

// membersMaxAge is how long the list of members is reused.
// Each read of Consul's API needs the list.
const membersMaxAge = 250 * time.Millisecond

type memberList struct {
	all     []MemberHost // sorted by name
	own     string       // the address of this node; "" if it is no member yet
	version uint64       // a hash of the field all
	index   uint64       // see [View.membersIndex]
	readAt  time.Time
}

func (n *Node) members() *memberList {
	list := n.memberCache.Load()
	if list == nil || list.own == "" {
		return n.readMembers()
	}
	if time.Since(list.readAt) >= membersMaxAge {
		return n.readMembers()
	}
	return list
}

func (n *Node) readMembers() *memberList {
	list := &memberList{index: n.Applied(), readAt: time.Now()}
	for _, described := range n.config.Admin.Nodes() {
		m := MemberHost{Node: described, Alive: described.Health == api.NodeHealthy}
		m.Address, _, _ = net.SplitHostPort(cmp.Or(m.Gossip, m.Peer)) // Gossip always has an IP address.
		m.HostKey = canonicalHost(m.Address)
		if list.find(m.HostKey) != nil {
			m.HostKey = canonicalHost(m.ID)
		}
		list.all = append(list.all, m)
		if m.RaftID == n.peers.RaftID() {
			list.own = m.Address
		}
	}

	encoded, _ := json.Marshal(list.all) // Encoding strings and numbers can't fail.
	list.version = xxhash.Sum64(encoded)
	if last := n.memberCache.Load(); last != nil && last.version == list.version {
		list.index = last.index
	} else if last != nil {
		list.index++
	}
	n.memberCache.Store(list)
	return list
}

// membersIndex returns an index after which the members have not changed.
// No log entry marks such a change, so the change is attributed to the next entry.
func (v View) membersIndex() uint64 { return min(v.node.members().index, v.Index()) }

func (l *memberList) find(key string) *MemberHost {
	if n := slices.IndexFunc(l.all, func(m MemberHost) bool { return m.HostKey == key }); n >= 0 {
		return &l.all[n]
	}
	return nil
}

// named returns the member whose folded name equals key, or nil.
func (l *memberList) named(key string) *MemberHost {
	if n := slices.IndexFunc(l.all, func(m MemberHost) bool { return registry.FoldName(m.ID) == key }); n >= 0 {
		return &l.all[n]
	}
	return nil
}

// Members returns the nodes of the cluster, sorted by name. It asks no other node, and needs
// neither a leader nor the state. Do not change the result.
func (n *Node) Members(caller Caller) ([]MemberHost, error) {
	if err := n.authorizeAny(caller); err != nil {
		return nil, err
	}
	return n.readMembers().all, nil
}

// PortOf returns the port of an address of a [MemberHost], or 0.
func PortOf(address string) int {
	_, text, _ := net.SplitHostPort(address)
	port, _ := strconv.Atoi(text)
	return port
}
