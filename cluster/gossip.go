package cluster

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/oklog/ulid/v2"
)

// maxMeta is the size of the metadata that memberlist carries for each node.
const maxMeta = memberlist.MetaMaxSize

// nodeMeta is what a node tells the others by gossip. The JSON keys are short because of maxMeta.
type nodeMeta struct {
	Name            string `json:"l"`
	ClusterID       string `json:"c,omitempty"` // of which the node is a member
	BootstrapExpect int    `json:"e,omitempty"`
	NonVoter        bool   `json:"r,omitempty"`
	HTTPAddr        string `json:"h"`
	PeerAddr        string `json:"p"`
	Zone            string `json:"z,omitempty"`
	DC              string `json:"d,omitempty"`
	Version         string `json:"v,omitempty"`
	CommandVersion  int    `json:"k,omitempty"`

	Extra map[string]string `json:"m,omitempty"`
}

func (m nodeMeta) encode() ([]byte, error) {
	b, err := json.Marshal(m)
	if err != nil {
		return nil, err
	}
	if len(b) > maxMeta {
		return nil, fmt.Errorf("the metadata of this node (name, addresses, zone and --node-meta) has %d bytes, "+
			"and gossip carries %d: shorten --node-meta", len(b), maxMeta)
	}
	return b, nil
}

// url returns the base URL of the node's API, or "" if it is unknown.
func (m nodeMeta) url() string {
	if m.HTTPAddr == "" {
		return ""
	}
	return "http://" + m.HTTPAddr
}

// fits checks that the metadata is small enough, also after the node has joined a cluster.
func (m nodeMeta) fits() error {
	m.ClusterID = strings.Repeat("0", ulid.EncodedSize)
	_, err := m.encode()
	return err
}

// gossipNode is a node that gossip knows. Gossip finds nodes, but no decision may depend on it alone.
type gossipNode struct {
	nodeMeta
	RaftID     string
	GossipAddr string
}

func (n gossipNode) server() Server {
	return Server{RaftID: n.RaftID, Name: n.Name, PeerAddr: n.PeerAddr, CommandVersion: n.CommandVersion}
}

// gossip finds the other nodes and spreads the metadata of this one. Nodes are named by their Raft ids, because two nodes
// may have the same name.
type gossip struct {
	raftID  string
	list    *memberlist.Memberlist
	address string // of this node
	log     *slog.Logger
	udp     udpMonitor
	hear    func(clusterID, from string) // called for each member of a cluster

	mu     sync.Mutex
	local  nodeMeta
	known  map[string]gossipNode // by Raft id; includes nodes that are gone
	logged map[string]bool       // foreign clusters and address conflicts that were logged
}

const (
	// gossipTimeout limits an exchange over TCP. It can't be cancelled, so a stop may have to wait for it.
	gossipTimeout = 2 * time.Second

	// pushPullInterval is how often two nodes exchange all that they know. This repeats updates that were refused, such as
	// the new address of a node that seemed to be alive at the old one.
	pushPullInterval = 5 * time.Second
)

func newGossip(log *slog.Logger, raftID string, local nodeMeta, hear func(clusterID, from string)) *gossip {
	return &gossip{
		log: log, raftID: raftID, hear: hear, local: local, known: map[string]gossipNode{}, logged: map[string]bool{},
		udp: udpMonitor{log: log, blocked: map[string]string{}},
	}
}

// start opens the gossip port.
func (g *gossip) start(c Config) error {
	config := memberlist.DefaultLANConfig()
	config.Name = g.raftID
	config.Transport = c.GossipTransport
	config.Delegate = gossipDelegate{g}
	config.Events = gossipEvents{g}
	config.Alive = foreignFilter{g}
	config.Merge = foreignFilter{g}
	config.Conflict = gossipEvents{g}
	config.Ping = &g.udp
	config.Logger = gossipLogger(g)
	config.EnableCompression = false // The messages are small.
	// A node may come back with another address. While it seems to be alive at the old one, the new address is refused, because
	// then two processes use copies of one data directory.
	config.DeadNodeReclaimTime = time.Second
	config.PushPullInterval = pushPullInterval
	config.TCPTimeout = gossipTimeout
	var err error
	if config.BindAddr, config.BindPort, err = resolveAddress(c.GossipAddr); err != nil {
		return fmt.Errorf("--gossip-addr: %w", err)
	}
	if c.AdvertiseGossip != "" {
		if config.AdvertiseAddr, config.AdvertisePort, err = resolveAddress(c.AdvertiseGossip); err != nil {
			return fmt.Errorf("--advertise-gossip: %w", err)
		}
	}
	if g.list, err = memberlist.Create(config); err != nil {
		return fmt.Errorf("open the gossip port %s: %w", c.GossipAddr, err)
	}
	g.address = g.list.LocalNode().Address() // Reading it later would be a data race with memberlist.
	return nil
}

// GossipAddr returns the address at which gossip reaches this node.
func (g *gossip) GossipAddr() string { return g.address }

// updateMeta changes the metadata of this node.
func (g *gossip) updateMeta(change func(*nodeMeta)) {
	g.mu.Lock()
	change(&g.local)
	g.mu.Unlock()
	if err := g.list.UpdateNode(time.Second); err != nil {
		g.log.Debug("the new metadata of this node has not been spread yet", "error", err)
	}
}

func (g *gossip) localMeta() nodeMeta {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.local
}

// aliveNodes returns the nodes that seem to be alive, this one included, without members of other clusters.
func (g *gossip) aliveNodes() []gossipNode {
	members := g.list.Members()
	nodes := make([]gossipNode, 0, len(members))
	for _, m := range members {
		if n, ok := g.node(m.Name); ok {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// node returns what is known of a node, which may be gone.
func (g *gossip) node(raftID string) (gossipNode, bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	n, ok := g.known[raftID]
	return n, ok
}

func (g *gossip) isAlive(raftID string) bool {
	return slices.ContainsFunc(g.aliveNodes(), func(n gossipNode) bool { return n.RaftID == raftID })
}

// join contacts the node at a gossip address.
func (g *gossip) join(address string) error {
	_, err := g.list.Join([]string{address})
	if all, ok := errors.AsType[interface {
		error
		WrappedErrors() []error
	}](err); ok && len(all.WrappedErrors()) > 0 {
		err = all.WrappedErrors()[0] // The text of the list has several lines.
	}
	if err != nil && slices.ContainsFunc([]string{"invalid msgType", "EOF", "read tcp"}, func(text string) bool {
		return strings.Contains(err.Error(), text)
	}) {
		return fmt.Errorf("%w: is this the gossip address of a node?", err)
	}
	return err
}

// close tells the other nodes that this one leaves, and stops.
func (g *gossip) close(timeout time.Duration) error {
	if g.list == nil {
		return nil // It has not started.
	}
	if err := g.list.Leave(timeout); err != nil {
		g.log.Debug("the other nodes may not know yet that this node has stopped", "error", err)
	}
	return g.list.Shutdown()
}

// gossipDelegate gives memberlist the metadata of this node.
type gossipDelegate struct{ g *gossip }

func (d gossipDelegate) NodeMeta(int) []byte {
	b, err := d.g.localMeta().encode()
	if err != nil {
		d.g.log.Warn("gossip can't carry the metadata of this node", "error", err)
		return nil
	}
	return b
}

func (gossipDelegate) NotifyMsg([]byte) {}

func (gossipDelegate) GetBroadcasts(int, int) [][]byte { return nil }

func (gossipDelegate) LocalState(bool) []byte { return nil }

func (gossipDelegate) MergeRemoteState([]byte, bool) {}

// gossipEvents updates gossip.known.
type gossipEvents struct{ g *gossip }

func (e gossipEvents) NotifyJoin(n *memberlist.Node) { e.update(n) }

func (e gossipEvents) NotifyUpdate(n *memberlist.Node) { e.update(n) }

// NotifyLeave keeps the node: it will probably come back at the same address.
func (gossipEvents) NotifyLeave(*memberlist.Node) {}

func (e gossipEvents) update(m *memberlist.Node) {
	n := gossipNode{RaftID: m.Name, GossipAddr: m.Address()}
	if err := json.Unmarshal(m.Meta, &n.nodeMeta); err != nil {
		e.g.log.Debug("the metadata of a node can't be read", "node", m.Name, "address", m.Address(), "error", err)
		return
	}
	if n.ClusterID != "" {
		e.g.hear(n.ClusterID, n.GossipAddr)
	}
	e.g.mu.Lock()
	defer e.g.mu.Unlock()
	e.g.known[m.Name] = n
}

// NotifyConflict logs once that a node is at two addresses. Memberlist calls it with its lock held.
func (e gossipEvents) NotifyConflict(known, other *memberlist.Node) {
	if e.g.firstSeen(known.Name + known.Address() + other.Address()) {
		e.g.log.Warn("a node is at two addresses: it has just moved after a crash, or two processes use copies of one data directory",
			"node", e.g.withNames(known.Name), "address", known.Address(), "other_address", other.Address())
	}
}

// withNames replaces the Raft ids in a text with the names of the nodes.
func (g *gossip) withNames(text string) string {
	g.mu.Lock()
	defer g.mu.Unlock()
	for id, n := range g.known {
		text = strings.ReplaceAll(text, id, n.Name)
	}
	return text
}

// firstSeen reports whether something is to be logged for the first time.
func (g *gossip) firstSeen(what string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	first := !g.logged[what]
	g.logged[what] = true
	return first
}

// Peer is a node of this cluster as gossip knows it.
type Peer struct {
	RaftID, Name                   string
	HTTPAddr, PeerAddr, GossipAddr string // host:port
	Alive                          bool
}

// Peers returns the nodes of this cluster that gossip has found since the start, this one and dead ones included. No
// decision may depend on it alone.
func (g *gossip) Peers() []Peer {
	alive := map[string]bool{g.raftID: true}
	for _, n := range g.aliveNodes() {
		alive[n.RaftID] = true
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	peers := make([]Peer, 0, len(g.known))
	for id, n := range g.known {
		if id == g.raftID || g.local.ClusterID != "" && n.ClusterID == g.local.ClusterID {
			peers = append(peers, Peer{
				RaftID: id, Name: n.Name, HTTPAddr: n.HTTPAddr, PeerAddr: n.PeerAddr, GossipAddr: n.GossipAddr, Alive: alive[id],
			})
		}
	}
	return peers
}

// resolveAddress returns the IP address that memberlist needs.
func resolveAddress(address string) (ip string, port int, err error) {
	resolved, err := net.ResolveTCPAddr("tcp", address)
	if err != nil {
		return "", 0, fmt.Errorf("resolve %q: %w", address, err)
	}
	return cmp.Or(resolved.AddrPort().Addr().Unmap(), netip.IPv4Unspecified()).String(), resolved.Port, nil
}
