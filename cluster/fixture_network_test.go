package cluster

import (
	"context"
	"fmt"
	"net"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/simnet"
)

// testNetwork connects test nodes. It can disconnect the peer ports of two nodes: their connections are closed, and dials wait
// as if the packets were lost. Gossip still passes.
type testNetwork struct {
	t      *testing.T
	memory *simnet.Network // nil if the nodes use sockets
	hosts  int

	mu           sync.Mutex
	owners       map[string]string // the node that listens at an address
	disconnected map[[2]string]bool
	rejecting    bool          // dials between disconnected nodes are refused instead
	healed       chan struct{} // closed when all nodes are connected again
	conns        map[net.Conn][2]string
}

// simulate runs a test in virtual time with a network in memory. The nodes have the timeouts of production, and the load of
// the machine can't cause an election. Their files are real. A goroutine that never ends fails the test.
func simulate(t *testing.T, test func(t *testing.T, w *testNetwork)) {
	t.Helper()
	random := testutil.NewRand(t)
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // Probes of memberlist outlast their node.
		test(t, &testNetwork{
			t: t, memory: simnet.New(random), owners: map[string]string{}, disconnected: map[[2]string]bool{},
			healed: make(chan struct{}), conns: map[net.Conn][2]string{},
		})
	})
}

// loopback returns a network of sockets, in real time. It can't disconnect nodes, and the leader may change at any time.
func loopback(t *testing.T) *testNetwork { return &testNetwork{t: t} }

// move gives a node new addresses for its next start.
func (n *testNode) move() *testNode {
	n.network.hosts++
	n.host = fmt.Sprint("127.0.0.", n.network.hosts)
	return n
}

// connect gives the next process of a node its access to the network in memory, if there is one.
func (n *testNode) connect() {
	w := n.network
	if w.memory == nil {
		return
	}
	transport := w.memory.NewTransport(n.host)
	n.config.PeerAddr = fmt.Sprint(n.host, ":", simnet.PeerPort)
	n.config.Network, n.config.GossipTransport = nodeNetwork{transport, w, n.config.Name}, transport
	if n.wrapGossip != nil {
		n.config.GossipTransport = n.wrapGossip(transport)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.owners[n.config.PeerAddr] = n.config.Name
}

func (w *testNetwork) disconnect(a, b string) {
	w.block(a, b)
	w.block(b, a)
}

// block closes the connections that one node has opened to another, and lets it open no new ones, like a firewall.
func (w *testNetwork) block(from, to string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.disconnected[[2]string{from, to}] = true
	for conn, ends := range w.conns {
		if w.disconnected[ends] {
			_ = conn.Close()
			delete(w.conns, conn)
		}
	}
}

func (w *testNetwork) reconnect() {
	w.mu.Lock()
	defer w.mu.Unlock()
	clear(w.disconnected)
	close(w.healed)
	w.healed = make(chan struct{})
}

// nodeNetwork is the network as one node uses it.
type nodeNetwork struct {
	peer.Network
	network *testNetwork
	name    string
}

func (e nodeNetwork) Dial(ctx context.Context, address string) (net.Conn, error) {
	for {
		conn, err := e.Network.Dial(ctx, address)
		if err != nil {
			return nil, err
		}
		healed, disconnected := e.track(conn, address)
		if !disconnected {
			return conn, nil
		}
		_ = conn.Close()
		if e.network.rejecting {
			return nil, syscall.ECONNREFUSED
		}
		select {
		case <-healed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// track records a connection, unless its nodes are disconnected.
func (e nodeNetwork) track(conn net.Conn, address string) (healed <-chan struct{}, disconnected bool) {
	e.network.mu.Lock()
	defer e.network.mu.Unlock()
	ends := [2]string{e.name, e.network.owners[address]}
	if e.network.disconnected[ends] {
		return e.network.healed, true
	}
	e.network.conns[conn] = ends
	return nil, false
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
