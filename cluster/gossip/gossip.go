package gossip

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/oklog/ulid/v2"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/ratelog"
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
	HTTPS           bool   `json:"s,omitempty"`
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

// decodeMeta returns the metadata of a node, or the zero value if it can't be read.
func decodeMeta(node *memberlist.Node) (m nodeMeta) {
	if json.Unmarshal(node.Meta, &m) != nil {
		return nodeMeta{}
	}
	return m
}

// url returns the base URL of the node's API, or "" if it is unknown.
func (m nodeMeta) url() string {
	switch {
	case m.HTTPAddr == "":
		return ""
	case m.HTTPS:
		return "https://" + m.HTTPAddr
	default:
		return "http://" + m.HTTPAddr
	}
}

// fits checks that the metadata is small enough, even after the node has joined a cluster.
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
	leftAt     time.Time // zero while the node seems to be alive
	hidden     bool      // see [gossip.forget]
}

func (n gossipNode) server() Server {
	return Server{RaftID: n.RaftID, Name: n.Name, PeerAddr: n.PeerAddr, CommandVersion: n.CommandVersion}
}

// gossip finds the other nodes and spreads the metadata of this one. Nodes are named by their Raft ids, because two nodes
// may have the same name.
type gossip struct {
	raftID        string
	log           *slog.Logger
	libraryLog    *slog.Logger        // for memberlist, which logs each packet that it can't decrypt
	tls           *auth.NodeDir       // nil if the node is insecure
	keyring       *memberlist.Keyring // empty unless gossip is encrypted
	udp           udpMonitor
	recordCluster func(clusterID, from string) // called for each member of a cluster
	admission     *admission

	connections *peer.Limit   // accepted over TCP
	refusals    atomic.Uint64 // of messages about nodes that are no members
	doubts      chan struct{} // has a value if doubted may not be empty

	// list is nil while gossip does not run; see [advertiser]. A start and updateMeta hold starting, so that no update is lost.
	list      atomic.Pointer[memberlist.Memberlist]
	starting  sync.Mutex
	startedAt atomic.Pointer[time.Time] // nil before the first start

	mu        sync.Mutex
	local     nodeMeta
	known     map[string]gossipNode // by Raft id; includes this node and nodes that are gone
	confirmed map[string]gossipNode // the responses of other members about themselves; see [gossip.recordResponse]
	doubted   map[string]bool       // members about which a message has differed from their response
	logged    map[string]bool       // other clusters that were logged
}

const (
	// gossipTimeout limits an exchange over TCP. It can't be cancelled, so a stop may have to wait for it.
	gossipTimeout = 2 * time.Second

	// pushPullInterval is how often two nodes exchange all that they know. This repeats updates that were refused, such as
	// the new address of a node that seemed to be alive at the old one.
	pushPullInterval = 5 * time.Second

	// leaveTimeout limits how long a stop waits until other nodes are told of it.
	leaveTimeout = time.Second
)

var errGossipStopped = errors.New("gossip does not run on this node")

func newGossip(log *slog.Logger, tls *auth.NodeDir, raftID string, local nodeMeta, seen *seenClusters, admission *admission) *gossip {
	return &gossip{
		log: log, raftID: raftID, recordCluster: seen.recordCluster, admission: admission, local: local, logged: map[string]bool{},
		known: map[string]gossipNode{raftID: {nodeMeta: local, RaftID: raftID}},
		udp:   udpMonitor{log: log, blocked: map[string]string{}},

		confirmed: map[string]gossipNode{}, doubted: map[string]bool{}, doubts: make(chan struct{}, 1),
		connections: peer.NewLimit(maxGossipConnections),

		libraryLog: ratelog.New(log), tls: tls, keyring: new(memberlist.Keyring),
	}
}

// memberlistConfig returns the settings that all nodes must have in common, and the logger.
func (g *gossip) memberlistConfig() *memberlist.Config {
	config := memberlist.DefaultLANConfig()
	config.Name = g.raftID
	config.Logger = gossipLogger(g)
	config.EnableCompression = false // The messages are small.
	config.Keyring = g.keyring
	config.TCPTimeout = gossipTimeout
	return config
}

// start opens the gossip port. Other nodes get the advertised address, or that of the port if it is the zero value.
func (g *gossip) start(c Config, advertised netip.AddrPort) error {
	config := g.memberlistConfig()
	config.Transport = c.GossipTransport
	config.Delegate = gossipDelegate{g}
	config.Events = gossipEvents{g}
	config.Alive = memberFilter{g}
	config.Merge = memberFilter{g}
	config.Ping = &g.udp
	config.DeadNodeReclaimTime = time.Second // Memberlist takes a new address of a node only this long after it was declared dead.
	config.PushPullInterval = pushPullInterval
	var err error
	if config.BindAddr, config.BindPort, err = resolveAddress(c.GossipAddr); err != nil {
		return fmt.Errorf("--gossip-addr: %w", err)
	}
	if advertised.IsValid() {
		config.AdvertiseAddr, config.AdvertisePort = advertised.Addr().String(), int(advertised.Port())
	}
	g.starting.Lock()
	defer g.starting.Unlock()
	list, err := g.create(config)
	if err != nil {
		return fmt.Errorf("open the gossip port %s: %w", c.GossipAddr, err)
	}
	g.list.Store(list)
	g.startedAt.Store(new(time.Now()))
	return nil
}

// GossipAddr returns the address at which gossip reaches this node, or "" until gossip has started.
func (g *gossip) GossipAddr() string {
	self, _ := g.node(g.raftID)
	return self.GossipAddr
}

// updateMeta changes the metadata of this node.
func (g *gossip) updateMeta(change func(*nodeMeta)) {
	g.starting.Lock()
	g.mu.Lock()
	change(&g.local)
	g.mu.Unlock()
	g.starting.Unlock() // An earlier start has set the list by now, and a later one reads the new metadata.
	if list := g.list.Load(); list != nil {
		if err := list.UpdateNode(time.Second); err != nil {
			g.log.Debug("the new metadata of this node has not been spread yet", "error", err)
		}
	}
}

func (g *gossip) localMeta() nodeMeta {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.local
}

// aliveNodes returns the nodes that seem to be alive, this one included, without members of other clusters. They are sorted by
// their Raft ids.
func (g *gossip) aliveNodes() []gossipNode {
	members := []*memberlist.Node{{Name: g.raftID}}
	if list := g.list.Load(); list != nil {
		members = list.Members()
	}
	nodes := make([]gossipNode, 0, len(members))
	for _, m := range members {
		if n, ok := g.node(m.Name); ok {
			nodes = append(nodes, n)
		}
	}
	slices.SortFunc(nodes, func(a, b gossipNode) int { return strings.Compare(a.RaftID, b.RaftID) })
	return nodes
}

// node returns what is known of a node, which may be gone.
func (g *gossip) node(raftID string) (gossipNode, bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	n, ok := g.known[raftID]
	return n, ok && !n.hidden
}

func (g *gossip) isAlive(raftID string) bool {
	return slices.ContainsFunc(g.aliveNodes(), func(n gossipNode) bool { return n.RaftID == raftID })
}

// join contacts the node at a gossip address.
func (g *gossip) join(address string) error {
	list := g.list.Load()
	if list == nil {
		return errGossipStopped
	}
	return joinAt(list, address)
}

// joinAt exchanges the states of a memberlist and of the node at a gossip address.
func joinAt(list *memberlist.Memberlist, address string) error {
	_, err := list.Join([]string{address})
	if all, ok := errors.AsType[interface {
		error
		WrappedErrors() []error
	}](err); ok && len(all.WrappedErrors()) > 0 {
		err = all.WrappedErrors()[0] // The error message of the list has several lines.
	}
	mentions := func(text string) bool { return err != nil && strings.Contains(err.Error(), text) }
	switch {
	case mentions("certificate"):
		return fmt.Errorf("%w: do both nodes have certificates for the same cluster, and each other's CA in ca.crt?", err)
	case mentions("decrypt"):
		return fmt.Errorf("%w: do both nodes have the same gossip.keys?", err)
	case slices.ContainsFunc([]string{"invalid msgType", "EOF", "read tcp", "tls:"}, mentions):
		return fmt.Errorf("%w: is this the gossip address of a node, and do both nodes run with --tls-dir or both without?", err)
	}
	return err
}

// stop tells the other nodes that this one leaves, and closes the port.
func (g *gossip) stop() error {
	list := g.list.Swap(nil)
	if list == nil {
		return nil
	}
	if err := list.Leave(leaveTimeout); err != nil {
		g.log.Debug("the other nodes may not know yet that this node has stopped", "error", err)
	}
	return list.Shutdown()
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

// LocalState responds to [gossip.clusterAt].
func (d gossipDelegate) LocalState(bool) []byte { return []byte(d.g.localMeta().ClusterID) }

func (gossipDelegate) MergeRemoteState([]byte, bool) {}

// gossipEvents updates gossip.known.
type gossipEvents struct{ g *gossip }

func (e gossipEvents) NotifyJoin(n *memberlist.Node) { e.update(n) }

func (e gossipEvents) NotifyUpdate(n *memberlist.Node) { e.update(n) }

// NotifyLeave keeps the node: it will probably come back at the same address.
func (e gossipEvents) NotifyLeave(m *memberlist.Node) {
	e.g.mu.Lock()
	defer e.g.mu.Unlock()
	if n, ok := e.g.known[m.Name]; ok && m.Name != e.g.raftID {
		n.leftAt = time.Now()
		e.g.known[m.Name] = n
	}
}

func (e gossipEvents) update(m *memberlist.Node) {
	n := gossipNode{nodeMeta: decodeMeta(m), RaftID: m.Name, GossipAddr: m.Address()}
	if n.Name == "" {
		e.g.log.Debug("the metadata of a node can't be read", "node", m.Name, "address", m.Address())
		return
	}
	if n.ClusterID != "" {
		e.g.recordCluster(n.ClusterID, n.GossipAddr)
	}
	e.g.mu.Lock()
	defer e.g.mu.Unlock()
	e.g.known[m.Name] = n
}

// withNames replaces the Raft ids in a string with the names of the nodes.
func (g *gossip) withNames(text string) string {
	g.mu.Lock()
	defer g.mu.Unlock()
	for id, n := range g.known {
		text = strings.ReplaceAll(text, id, n.Name)
	}
	return text
}

// isNewCluster reports whether another cluster is to be logged for the first time.
func (g *gossip) isNewCluster(id string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	first := !g.logged[id] && len(g.logged) < maxMembers
	if first {
		g.logged[id] = true
	}
	return first
}

// MemberAddresses has the addresses that a node of this cluster reports for itself.
type MemberAddresses struct {
	RaftID                         string
	HTTPAddr, PeerAddr, GossipAddr string // host:port
}

// Peers returns the nodes of this cluster that have responded since the start, this one and dead ones included.
func (g *gossip) Peers() []MemberAddresses {
	g.mu.Lock()
	defer g.mu.Unlock()
	var peers []MemberAddresses
	for _, n := range append(slices.Collect(maps.Values(g.confirmed)), g.known[g.raftID]) {
		peers = append(peers, MemberAddresses{RaftID: n.RaftID, HTTPAddr: n.HTTPAddr, PeerAddr: n.PeerAddr, GossipAddr: n.GossipAddr})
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
