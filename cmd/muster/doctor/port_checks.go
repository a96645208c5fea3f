package doctor

import (
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/api"
)

// linkTo returns a link without errors if the node has not reported one.
func (n *node) linkTo(other *node) api.Link {
	for _, link := range n.diagnosis.Links {
		if link.RaftID == other.RaftID {
			return link
		}
	}
	return api.Link{}
}

func (s *survey) checkPeerPorts() findings {
	f := s.checkPort("peer", "TCP", func(l api.Link) string { return l.PeerError })
	return f.orOK("the running nodes reach each other")
}

func (s *survey) checkGossipPorts() findings {
	if f := s.checkGossipKeys(); len(f) > 0 {
		return f // The probes fail then, whatever the firewall does.
	}
	f := slices.Concat(
		s.checkPort("gossip", "TCP", func(l api.Link) string { return l.GossipTCPError }),
		s.checkPort("gossip", "UDP", func(l api.Link) string { return l.GossipUDPError }),
	)
	return f.orOK("the running nodes reach each other over TCP and UDP")
}

// checkPort reports the running nodes whose port others can't reach.
//
// A node with a closed UDP port also gets no responses to its own probes. So the node that the fewest others reach is
// reported first, and its failed probes of these others are ignored.
func (s *survey) checkPort(port, protocol string, errorOf func(api.Link) string) (f findings) {
	blocked := map[*node][]*node{} // the nodes that can't reach a node
	for _, to := range s.nodes {
		for _, from := range s.diagnosed() {
			if to.running() && errorOf(from.linkTo(to)) != "" {
				blocked[to] = append(blocked[to], from)
			}
		}
	}
	for {
		to := slices.MaxFunc(s.nodes, func(a, b *node) int { return len(blocked[a]) - len(blocked[b]) })
		sources := blocked[to]
		if len(sources) == 0 {
			return f
		}
		link := sources[0].linkTo(to)
		advice := fmt.Sprintf("Allow %s between the %s ports of these nodes in both directions, and check --advertise-%[2]s of %s.",
			protocol, port, to.ID)
		if strings.HasPrefix(link.PeerError, api.TLSErrorPrefix) {
			advice = tlsAdvice
		}
		f.add(Failed, to.ID, fmt.Sprintf("%s can't reach %s over %s: %s", names(sources), to.ID, protocol, errorOf(link)), advice)
		delete(blocked, to)
		for _, from := range sources {
			blocked[from] = slices.DeleteFunc(blocked[from], func(n *node) bool { return n == to })
		}
	}
}
