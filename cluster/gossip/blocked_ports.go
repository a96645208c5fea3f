package gossip

import (
	"errors"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/musterhq/muster/cluster/peer"
)

// udpProbes is how many pings must be lost before UDP counts as blocked. Memberlist waits 500 ms for each.
const udpProbes = 4

// Probe contacts the gossip port of a node over both protocols. It takes about 2 s if there is no response.
func (g *Gossip) Probe(n peer.Info) (tcp, udp error) {
	list := g.list.Load()
	if list == nil {
		return errGossipStopped, errGossipStopped
	}
	if n.GossipAddr == "" {
		err := errors.New("gossip has not found the node")
		return err, err
	}
	address, err := net.ResolveUDPAddr("udp", n.GossipAddr)
	if err != nil {
		return err, err
	}
	var connecting sync.WaitGroup
	connecting.Go(func() {
		// The other node ignores the message. It would log an error for a connection without one.
		tcp = list.SendReliable(&memberlist.Node{Name: n.RaftID, Addr: address.IP, Port: address.AddrPort().Port()}, []byte{0})
	})
	for range udpProbes {
		if _, udp = list.Ping(n.RaftID, address); udp == nil {
			break
		}
	}
	if _, lost := errors.AsType[memberlist.NoPingResponseError](udp); lost {
		udp = errors.New("no response from " + n.GossipAddr)
	}
	connecting.Wait()
	return tcp, udp
}

// udpSettling is how long the same nodes must be affected before the log says so. Gossip probes one node per second, so it takes
// some seconds until all are known, and a single lost packet is no news.
const udpSettling = 10 * time.Second

// udpMonitor logs which nodes gossip reaches over TCP, but not over UDP. A firewall is the usual reason. Memberlist logs this
// with every probe.
type udpMonitor struct {
	log *slog.Logger

	mu        sync.Mutex
	blocked   map[string]string // names and addresses by Raft id
	changedAt time.Time         // when blocked changed
	logged    string
}

// NotifyPingComplete implements [memberlist.PingDelegate]. Memberlist calls it after a successful probe over UDP.
func (u *udpMonitor) NotifyPingComplete(node *memberlist.Node, _ time.Duration, _ []byte) {
	u.update(node.Name, "")
}

// AckPayload implements [memberlist.PingDelegate].
func (*udpMonitor) AckPayload() []byte { return nil }

// update handles the result of a probe. The description of the node is empty if the probe was successful.
func (u *udpMonitor) update(raftID, description string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.blocked[raftID] != description {
		u.changedAt = time.Now()
		u.blocked[raftID] = description
		if description == "" {
			delete(u.blocked, raftID)
		}
	}
	nodes := strings.Join(slices.Sorted(maps.Values(u.blocked)), ", ")
	if nodes == u.logged || time.Since(u.changedAt) < udpSettling {
		return
	}
	u.logged = nodes
	if nodes == "" {
		u.log.Info("gossip reaches all nodes over UDP again")
		return
	}
	u.log.Warn("gossip reaches some nodes over TCP, but not over UDP: a firewall may block UDP on the gossip port of this node or "+
		"of the others", "nodes", nodes)
}

// blockedNode returns the node that can't be reached over UDP according to a message of memberlist. The reason may be a firewall on
// the way, or one on this machine that rejects the packet immediately.
func (g *Gossip) blockedNode(message string) (peer.Info, bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for id, n := range g.known {
		if strings.HasPrefix(message, "Was able to connect to "+id+" over TCP but UDP probes failed") ||
			strings.HasPrefix(message, "Failed to send UDP ping") && strings.Contains(message, "->"+n.GossipAddr+": ") &&
				strings.HasSuffix(message, syscall.EPERM.Error()) {
			return n.Info, true
		}
	}
	return peer.Info{}, false
}
