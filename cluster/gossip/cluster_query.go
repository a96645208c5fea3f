package gossip

import (
	"net"
	"time"

	"github.com/hashicorp/memberlist"
)

// clusterAt returns the cluster of the node that responds at a gossip address, or "" if that node
// has none.
//
// The list of nodes can't answer this question. It has whatever any node has sent, and the address
// may belong to a load balancer, which no node advertises. Memberlist does not say from which node
// it has received a state either. So a second memberlist without a port makes a single exchange
// with the address, and accepts no nodes from that exchange.
func (g *Gossip) clusterAt(address string) (string, error) {
	query := &clusterQuery{gossipDelegate: gossipDelegate{g}}
	config := g.memberlistConfig()
	config.Transport = query
	config.Delegate = query
	config.Alive = query
	config.ProbeInterval = 0
	config.GossipInterval = 0
	config.PushPullInterval = 0

	list, err := g.create(config)
	if err != nil {
		return "", err
	}
	defer func() { _ = list.Shutdown() }() // Shutdown can't fail, because there is no port to close.
	err = joinAt(list, address)
	return query.response, err
}

// clusterQuery is the transport and the delegates of the memberlist of [Gossip.clusterAt].
// It can only open TCP connections.
type clusterQuery struct {
	gossipDelegate
	response string
}

func (q *clusterQuery) MergeRemoteState(state []byte, _ bool) { q.response = string(state) }

func (q *clusterQuery) DialTimeout(address string, timeout time.Duration) (net.Conn, error) {
	if q.g.config.Transport != nil {
		return q.g.config.Transport.DialTimeout(address, timeout)
	}
	return net.DialTimeout("tcp", address, timeout) //nolint:noctx // Memberlist has no context.
}

func (*clusterQuery) NotifyAlive(*memberlist.Node) error { return errNotMember }

func (*clusterQuery) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return net.IPv4(127, 0, 0, 1), 0, nil
}

func (*clusterQuery) WriteTo([]byte, string) (time.Time, error) {
	return time.Time{}, errGossipStopped
}

func (*clusterQuery) PacketCh() <-chan *memberlist.Packet { return nil }

func (*clusterQuery) StreamCh() <-chan net.Conn { return nil }

func (*clusterQuery) Shutdown() error { return nil }
