package cluster

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// udpProbes is how many pings must be lost before UDP counts as blocked. Memberlist waits 500 ms for each.
const udpProbes = 4

// peerProbeTimeout limits the request to the peer port. The probes of the gossip port can take equally long.
const peerProbeTimeout = 2 * time.Second

// Link tells whether this node reaches the ports of another. The error of a port is nil if it does.
type Link struct {
	RaftID, Name               string
	Peer, GossipTCP, GossipUDP error
}

// ProbeLinks contacts the peer port and the gossip port of all other nodes. It takes about 2 s if one does not answer.
func (d *directory) ProbeLinks(ctx context.Context) []Link {
	ctx, cancel := context.WithTimeout(ctx, peerProbeTimeout)
	defer cancel()
	others := d.raft.others()
	links := make([]Link, len(others))
	var probes sync.WaitGroup
	for i, s := range others {
		link := &links[i]
		link.RaftID, link.Name = string(s.ID), d.nameOf(string(s.ID))
		probes.Go(func() { _, link.Peer = d.fetchStatus(ctx, link.RaftID) })
		probes.Go(func() { link.GossipTCP, link.GossipUDP = d.gossip.probe(link.RaftID) })
	}
	probes.Wait()
	return links
}

// probe contacts the gossip port of a node over both protocols.
func (g *gossip) probe(raftID string) (tcp, udp error) {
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
		tcp = g.list.SendReliable(&memberlist.Node{Name: raftID, Addr: address.IP, Port: address.AddrPort().Port()}, []byte{0})
	})
	for range udpProbes {
		if _, udp = g.list.Ping(raftID, address); udp == nil {
			break
		}
	}
	if _, lost := errors.AsType[memberlist.NoPingResponseError](udp); lost {
		udp = errors.New("no answer from " + n.GossipAddr)
	}
	connecting.Wait()
	return tcp, udp
}
