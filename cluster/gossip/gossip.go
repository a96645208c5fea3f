// Package gossip discovers other nodes and their addresses using hashicorp/memberlist. Gossip state
// is only a hint and is not used for failure detection; [peer.Table] tracks which nodes are alive.
//
// This package is part of the Muster server. It is not a stable API.
package gossip

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/oklog/ulid/v2"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/ratelog"
)

// Config is the configuration of a [Gossip].
type Config struct {
	Listen    string   // host:port; port 0 takes a free port
	Advertise string   // told to the other nodes; default: the address that the node listens on
	Join      []string // gossip addresses of other nodes

	Transport memberlist.Transport                                    // replaces UDP and TCP, in simulations
	Resolve   func(context.Context, string) ([]netip.AddrPort, error) // replaces [Resolve] for Advertise, in tests
}

// Membership decides which messages gossip accepts, because a packet does not prove its sender. Its
// methods are called concurrently, and must not wait for other nodes.
type Membership interface {
	// AcceptsNode reports whether a message about another node may be accepted.
	AcceptsNode(peer.Info) bool

	// MemberIDs returns the Raft ids of the members, for which gossip keeps room.
	MemberIDs() []string

	// RecordCluster is called for each node that is a member of a cluster, with its address.
	RecordCluster(clusterID, from string)
}

// maxMeta is the size of the metadata that memberlist carries for each node.
const maxMeta = memberlist.MetaMaxSize

func encodeMeta(node peer.Info) []byte {
	// Memberlist has its own fields for these two values.
	node.RaftID = ""
	node.GossipAddr = ""

	b, _ := json.Marshal(node) // Encoding strings and numbers can't fail.
	return b
}

// decodeNode returns how a node describes itself. The name is empty if the metadata can't be read.
func decodeNode(node *memberlist.Node) (info peer.Info) {
	if json.Unmarshal(node.Meta, &info) != nil {
		info = peer.Info{}
	}
	info.RaftID = node.Name
	info.GossipAddr = node.Address()
	return info
}

// knownNode is a node that gossip has found.
type knownNode struct {
	peer.Info
	leftAt time.Time // zero while memberlist lists the node
	hidden bool      // see [Gossip.forget]
}

// Gossip finds the other nodes and spreads the metadata of this one. Nodes are named by their Raft
// ids, because two nodes may have the same name. Its methods can be called concurrently, unless
// they say otherwise.
type Gossip struct {
	Connections *peer.Limit   // limits the accepted TCP connections
	Refusals    atomic.Uint64 // counts the refused messages about nodes that are no members

	config     Config
	raftID     string
	membership Membership // set by Start
	log        *slog.Logger
	libraryLog *slog.Logger        // for memberlist, which logs each packet that it can't decrypt
	tls        *auth.NodeDir       // nil if the node is insecure
	keyring    *memberlist.Keyring // empty unless gossip is encrypted

	// list is nil while gossip does not run; see [advertiser].
	// Both open and SetCluster hold starting, so that a change of the metadata during a start is
	// not lost.
	list           atomic.Pointer[memberlist.Memberlist]
	starting       sync.Mutex
	startedAt      atomic.Pointer[time.Time] // nil before the first start
	stopAdvertiser func()

	joinFailures atomic.Pointer[[]joinFailure] // nil until all join addresses were contacted once

	// joinClusters maps each join address to the ids of the clusters that have last responded
	// there, as a []string.
	joinClusters sync.Map

	mu             sync.Mutex
	known          map[string]knownNode // by Raft id; includes this node and nodes that are gone
	loggedClusters map[string]bool      // the other clusters about which a warning was logged
}

const (
	// gossipTimeout limits an exchange over TCP. It can't be cancelled, so a stop may have to wait
	// for it.
	gossipTimeout = 2 * time.Second

	// pushPullInterval is how often two nodes exchange all that they know. This repeats updates
	// that were refused, such as the new address of a node that seemed to be alive at the old one.
	pushPullInterval = 5 * time.Second

	// gossipInterval is how often a node passes news on. It wakes up for that even if there is none,
	// so this is twice memberlist's default.
	gossipInterval = 400 * time.Millisecond

	// raftHeartbeat is the interval of Raft's heartbeats, which wake an idle node up anyway. It
	// divides the intervals of memberlist's tickers, which count from its start.
	raftHeartbeat = 100 * time.Millisecond

	// broadcastTimeout limits how long a node waits until others are told of its cluster or its stop.
	// The first of them pass the news on.
	broadcastTimeout = gossipInterval + 50*time.Millisecond
)

var errGossipStopped = errors.New("gossip is not running on this node")

// New returns the gossip of a node, which has not started. It is encrypted unless tls is nil. New
// fails if the description of the node is too large.
func New(c Config, self peer.Info, tls *auth.NodeDir, log *slog.Logger) (*Gossip, error) {
	joined := self
	joined.ClusterID = strings.Repeat("0", ulid.EncodedSize)
	if size := len(encodeMeta(joined)); size > maxMeta {
		return nil, fmt.Errorf("node metadata is too large for gossip: %d bytes including the node's name, "+
			"addresses and zone (limit: %d bytes); remove or shorten entries in the node-meta setting", size, maxMeta)
	}
	if c.Resolve == nil {
		c.Resolve = Resolve
	}

	log = log.With("part", "gossip")
	g := &Gossip{
		Connections:    peer.NewLimit(maxGossipConnections),
		config:         c,
		raftID:         self.RaftID,
		log:            log,
		libraryLog:     ratelog.New(log),
		tls:            tls,
		keyring:        new(memberlist.Keyring),
		stopAdvertiser: func() {},
		known:          map[string]knownNode{self.RaftID: {Info: self}},
		loggedClusters: map[string]bool{},
	}
	return g, g.UpdateKeys()
}

// memberlistConfig returns the settings that all nodes must have in common, and the logger.
func (g *Gossip) memberlistConfig() *memberlist.Config {
	config := memberlist.DefaultLANConfig()
	config.Name = g.raftID
	config.Logger = gossipLogger(g)
	config.EnableCompression = false // The messages are small.
	config.Keyring = g.keyring
	config.TCPTimeout = gossipTimeout
	// Memberlist's default of 1,400 bytes is fragmented on links with IPv6's minimum MTU of 1,280,
	// which VPNs such as Tailscale use.
	config.UDPBufferSize = 1200
	return config
}

// open opens the gossip port. Other nodes are told the advertised address. If advertised is the
// zero value, they are told the address on which the port listens.
func (g *Gossip) open(advertised netip.AddrPort) error {
	config := g.memberlistConfig()
	config.Transport = g.config.Transport
	config.Delegate = gossipDelegate{g}
	config.Events = gossipEvents{g}
	config.Alive = memberFilter{g}
	config.Merge = memberFilter{g}
	// Memberlist accepts a new address of a node only this long after the node was declared dead.
	config.DeadNodeReclaimTime = time.Second
	config.PushPullInterval = pushPullInterval
	config.GossipInterval = gossipInterval

	var err error
	if config.BindAddr, config.BindPort, err = resolveAddress(g.config.Listen); err != nil {
		return fmt.Errorf("invalid gossip address: %w", err)
	}
	if advertised.IsValid() {
		config.AdvertiseAddr = advertised.Addr().String()
		config.AdvertisePort = int(advertised.Port())
	}

	time.Sleep(concurrent.AlignedDelay(raftHeartbeat))
	g.starting.Lock()
	defer g.starting.Unlock()
	list, err := g.create(config)
	if err != nil {
		return fmt.Errorf("open gossip port %s: %w", g.config.Listen, err)
	}
	g.list.Store(list)
	g.startedAt.Store(new(time.Now()))
	return nil
}

// SetCluster tells the other nodes that this one is a member of a cluster. It takes up to 450 ms.
func (g *Gossip) SetCluster(clusterID string) {
	g.starting.Lock()
	g.mu.Lock()
	self := g.known[g.raftID]
	self.ClusterID = clusterID
	g.known[g.raftID] = self
	g.mu.Unlock()
	g.starting.Unlock()

	// An earlier start has set the list by now, and a later start reads the new metadata.
	if list := g.list.Load(); list != nil {
		if err := list.UpdateNode(broadcastTimeout); err != nil {
			g.log.Debug("failed to broadcast updated node metadata", "error", err)
		}
	}
}

// Self returns the description of this node.
func (g *Gossip) Self() peer.Info {
	self, _ := g.Node(g.raftID)
	return self
}

// RunningFor returns the time since the gossip port was last opened, and false if it never was.
func (g *Gossip) RunningFor() (time.Duration, bool) {
	if started := g.startedAt.Load(); started != nil {
		return time.Since(*started), true
	}
	return 0, false
}

// Nodes returns the nodes that memberlist lists, this one included, without members of other
// clusters. They are sorted by their Raft ids.
func (g *Gossip) Nodes() []peer.Info {
	members := []*memberlist.Node{{Name: g.raftID}}
	if list := g.list.Load(); list != nil {
		members = list.Members()
	}
	nodes := make([]peer.Info, 0, len(members))
	for _, m := range members {
		if n, ok := g.Node(m.Name); ok {
			nodes = append(nodes, n)
		}
	}
	slices.SortFunc(nodes, func(a, b peer.Info) int { return strings.Compare(a.RaftID, b.RaftID) })
	return nodes
}

// Node returns what is known of a node, which may be gone.
func (g *Gossip) Node(raftID string) (peer.Info, bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if n, ok := g.known[raftID]; ok && !n.hidden {
		return n.Info, true
	}
	return peer.Info{}, false
}

// Lists reports whether [Gossip.Nodes] has a node.
func (g *Gossip) Lists(raftID string) bool {
	return slices.ContainsFunc(g.Nodes(), func(n peer.Info) bool { return n.RaftID == raftID })
}

// Repair stores what a member has reported about itself, and contacts the member, if gossip lacks
// it or describes it differently. The contact alone would not undo a forged message, because
// memberlist reports only what is new to memberlist.
func (g *Gossip) Repair(member peer.Info) {
	if known, _ := g.Node(member.RaftID); g.Lists(member.RaftID) && reflect.DeepEqual(known, member) {
		return
	}
	g.mu.Lock()
	g.known[member.RaftID] = knownNode{Info: member, leftAt: g.known[member.RaftID].leftAt}
	g.mu.Unlock()
	_ = g.Join(member.GossipAddr) // The error is ignored, because a firewall may block gossip.
}

// udpProbes is how many pings must be lost before UDP counts as blocked.
// Memberlist waits 500 ms for each.
const udpProbes = 4

// Probe contacts the gossip port of a node over "tcp" or "udp".
// It takes about 2 s if there is no response.
func (g *Gossip) Probe(protocol, raftID, address string) error {
	list := g.list.Load()
	to, err := netip.ParseAddrPort(address)
	switch {
	case list == nil:
		return errGossipStopped
	case err != nil:
		return errors.New("node has not been discovered through gossip")
	case protocol == "tcp":
		// The other node ignores the message. It would log an error for a connection without a
		// message.
		node := &memberlist.Node{Name: raftID, Addr: to.Addr().AsSlice(), Port: to.Port()}
		return list.SendReliable(node, []byte{0})
	}

	for range udpProbes {
		_, err := list.Ping(raftID, net.UDPAddrFromAddrPort(to))
		if _, lost := errors.AsType[memberlist.NoPingResponseError](err); !lost {
			return err
		}
	}
	return errors.New("no response from " + address)
}

// leave tells the other nodes that this one leaves, and closes the port.
func (g *Gossip) leave() error {
	list := g.list.Swap(nil)
	if list == nil {
		return nil
	}
	if err := list.Leave(broadcastTimeout); err != nil {
		g.log.Debug("failed to broadcast leave message", "error", err)
	}
	return list.Shutdown()
}

// gossipDelegate gives memberlist the metadata of this node.
type gossipDelegate struct{ g *Gossip }

func (d gossipDelegate) NodeMeta(int) []byte { return encodeMeta(d.g.Self()) }

func (gossipDelegate) NotifyMsg([]byte) {}

func (gossipDelegate) GetBroadcasts(int, int) [][]byte { return nil }

// LocalState responds to [Gossip.clusterAt].
func (d gossipDelegate) LocalState(bool) []byte { return []byte(d.g.Self().ClusterID) }

func (gossipDelegate) MergeRemoteState([]byte, bool) {}

// gossipEvents updates Gossip.known when memberlist reports a change.
type gossipEvents struct{ g *Gossip }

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
	n := decodeNode(m) // The filter has refused nodes whose metadata can't be read.
	if n.RaftID != e.g.raftID {
		e.g.membership.RecordCluster(n.ClusterID, n.GossipAddr)
	}
	e.g.mu.Lock()
	defer e.g.mu.Unlock()
	if n.RaftID == e.g.raftID { // For this node, only the gossip address comes from memberlist.
		n = e.g.known[n.RaftID].Info
		n.GossipAddr = m.Address()
	}
	e.g.known[n.RaftID] = knownNode{Info: n}
}

// withNames replaces the Raft ids in a string with the names of the nodes.
func (g *Gossip) withNames(text string) string {
	g.mu.Lock()
	defer g.mu.Unlock()
	for id, n := range g.known {
		text = strings.ReplaceAll(text, id, n.Name)
	}
	return text
}

// resolveAddress returns the IP address that memberlist needs.
func resolveAddress(address string) (ip string, port int, err error) {
	resolved, err := net.ResolveTCPAddr("tcp", address)
	if err != nil {
		return "", 0, fmt.Errorf("resolve %q: %w", address, err)
	}
	addr := cmp.Or(resolved.AddrPort().Addr().Unmap(), netip.IPv4Unspecified())
	return addr.String(), resolved.Port, nil
}
