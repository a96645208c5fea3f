package cluster

import (
	"fmt"
	"net"
	"testing"

	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/testutil/clustertest"
)

// testNetwork connects test nodes. Their files are real.
type testNetwork struct {
	*clustertest.Network // nil if the nodes use sockets
	t                    *testing.T
	hosts                int
}

func simulate(t *testing.T, test func(t *testing.T, w *testNetwork)) {
	t.Helper()
	clustertest.Simulate(t, func(t *testing.T, w *clustertest.Network) { test(t, &testNetwork{Network: w, t: t}) })
}

// loopback returns a network of sockets, in real time.
// It can't disconnect nodes, and the leader may change at any time.
func loopback(t *testing.T) *testNetwork { return &testNetwork{t: t} }

// move gives a node new addresses for its next start.
func (n *testNode) move() *testNode {
	n.network.hosts++
	n.host = fmt.Sprint("127.0.0.", n.network.hosts)
	return n
}

// connect gives the next process of a node its access to the network in memory, if there is one.
func (n *testNode) connect() {
	if n.network.Network == nil {
		return
	}
	access := n.network.Connect(n.config.Self.Name, n.host)
	n.config.PeerAddr, n.config.Network, n.config.Gossip.Transport = access.PeerAddr, access, access
	if n.wrapGossip != nil {
		n.config.Gossip.Transport = n.wrapGossip(access)
	}
}

// dial connects to an address until the test ends.
func dial(t *testing.T, network peer.Network, address string) net.Conn {
	t.Helper()
	conn, err := network.Dial(t.Context(), address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// listenUnresponsive returns an address that accepts connections and never responds.
func (w *testNetwork) listenUnresponsive() string {
	t, n := w.t, w.newNode("unresponsive")
	n.connect()
	listener, err := n.config.Network.Listen(t.Context(), n.config.PeerAddr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	return listener.Addr().String()
}
