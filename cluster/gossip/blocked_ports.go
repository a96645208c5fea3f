package gossip

import (
	"context"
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

	"github.com/musterhq/muster/internal/api"
)

// udpProbes is how many pings must be lost before UDP counts as blocked. Memberlist waits 500 ms for each.
const udpProbes = 4

// peerProbeTimeout limits the request to the peer port. The probes of the gossip port can take equally long.
const peerProbeTimeout = 2 * time.Second

// ProbeLinks contacts the peer port and the gossip port of all other nodes. It takes about 2 s if one does not respond.
func (d *directory) ProbeLinks(ctx context.Context) []api.Link {
	ctx, cancel := context.WithTimeout(ctx, peerProbeTimeout)
	defer cancel()
	others := d.raft.others()
	links := make([]api.Link, len(others))
	var probes sync.WaitGroup
	for i, s := range others {
		link := &links[i]
		link.RaftID, link.ID = string(s.ID), d.nameOf(string(s.ID))
		probes.Go(func() {
			_, err := d.fetchStatus(ctx, link.RaftID)
			link.PeerError = errorText(err)
		})
		probes.Go(func() {
			tcp, udp := d.gossip.probe(link.RaftID)
			link.GossipTCPError, link.GossipUDPError = errorText(tcp), errorText(udp)
		})
	}
	probes.Wait()
	return links
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// probe contacts the gossip port of a node over both protocols.
func (g *gossip) probe(raftID string) (tcp, udp error) {
	list := g.list.Load()
	if list == nil {
		return errGossipStopped, errGossipStopped
	}
	n, ok := g.node(raftID)
	if !ok {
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
		tcp = list.SendReliable(&memberlist.Node{Name: raftID, Addr: address.IP, Port: address.AddrPort().Port()}, []byte{0})
	})
	for range udpProbes {
		if _, udp = list.Ping(raftID, address); udp == nil {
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
