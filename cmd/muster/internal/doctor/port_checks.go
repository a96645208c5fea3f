package doctor

import (
	"fmt"
	"slices"

	"github.com/musterhq/muster/api"
)

// linkTo returns the results of the node's probes of another node.
// If it has reported none, the link has no errors.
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
	return f.orOKWithout(s.runningWithoutProbes(), "all running nodes can reach each other")
}

func (s *survey) checkGossipPorts() findings {
	if f := s.checkGossipKeys(); len(f) > 0 {
		return f // With different keys the probes fail, whatever the firewall does.
	}
	f := slices.Concat(
		s.checkPort("gossip", "TCP", func(l api.Link) string { return l.GossipTCPError }),
		s.checkPort("gossip", "UDP", func(l api.Link) string { return l.GossipUDPError }),
	)
	return f.orOKWithout(s.runningWithoutProbes(), "all running nodes can reach each other over TCP and UDP")
}

func (s *survey) runningWithoutProbes() []*node {
	return s.nodesThat(func(n *node) bool { return n.running() && !n.isDiagnosed() })
}

// checkPort reports the running nodes whose port other nodes can't reach.
//
// A node with a closed UDP port also gets no responses to its own probes, so the ports of the other
// nodes look closed to it. To name only the node at fault, checkPort first reports the node that
// the most nodes can't reach. It then ignores that node's failed probes of those nodes.
func (s *survey) checkPort(port, protocol string, errorOf func(api.Link) string) (f findings) {
	blocked := map[*node][]*node{} // for each node, the nodes that can't reach it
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
		advice := fmt.Sprintf("Allow %s traffic in both directions between the %s ports of these nodes, "+
			"and check --advertise-%[2]s on %s.", protocol, port, to.ID)
		if protocol == "TCP" {
			advice += " If the port is open, check the MTU: the network may be dropping large packets."
		}
		if link.TLSFailed {
			advice = tlsAdvice
		}
		message := fmt.Sprintf("%s cannot reach %s over %s: %s", names(sources), to.ID, protocol, errorOf(link))
		f.add(Failed, to.ID, message, advice)

		delete(blocked, to)
		for _, from := range sources {
			blocked[from] = slices.DeleteFunc(blocked[from], func(n *node) bool { return n == to })
		}
	}
}
