package cluster

import (
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/memberlist"
)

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
// the way, or one on this machine that rejects the packet at once.
func (g *gossip) blockedNode(message string) (gossipNode, bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for id, n := range g.known {
		if strings.HasPrefix(message, "Was able to connect to "+id+" over TCP but UDP probes failed") ||
			strings.HasPrefix(message, "Failed to send UDP ping") && strings.Contains(message, "->"+n.GossipAddr+": ") &&
				strings.HasSuffix(message, syscall.EPERM.Error()) {
			return n, true
		}
	}
	return gossipNode{}, false
}
