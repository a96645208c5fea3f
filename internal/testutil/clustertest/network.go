package clustertest

import (
	"context"
	"fmt"
	"net"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/simnet"
)

// Network connects nodes in memory. It can disconnect the peer ports of two nodes, which are given by their names.
// Their connections are closed, and dials wait as if the packets were lost. Gossip still passes.
type Network struct {
	*simnet.Network
	Rejecting bool // dials between disconnected nodes are refused instead

	mu           sync.Mutex
	owners       map[string]string // the node that listens at an address
	disconnected map[[2]string]bool
	healed       chan struct{} // closed when all nodes are connected again
	conns        map[net.Conn][2]string
}

// Simulate runs a test in virtual time with a network in memory. So nodes can have the timeouts of production, and the
// load of the machine can't cause an election. A goroutine that never ends fails the test.
func Simulate(t *testing.T, test func(t *testing.T, w *Network)) {
	t.Helper()
	random := testutil.NewRand(t)
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // Probes of memberlist outlast their node.
		test(t, &Network{
			Network: simnet.New(random), owners: map[string]string{}, disconnected: map[[2]string]bool{},
			healed: make(chan struct{}), conns: map[net.Conn][2]string{},
		})
	})
}

// Access is the network as one process uses it.
type Access struct {
	*simnet.Transport
	PeerAddr string

	network *Network
	name    string
}

// Connect returns the access for the next process of a node.
func (w *Network) Connect(name, host string) Access {
	w.mu.Lock()
	defer w.mu.Unlock()
	address := fmt.Sprint(host, ":", simnet.PeerPort)
	w.owners[address] = name
	return Access{w.NewTransport(host), address, w, name}
}

// BlockNew lets one node open no new connections to another. Open ones still work.
func (w *Network) BlockNew(from, to string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.disconnected[[2]string{from, to}] = true
}

// Disconnect blocks both directions.
func (w *Network) Disconnect(a, b string) {
	w.Block(a, b)
	w.Block(b, a)
}

// Block closes the connections that one node has opened to another, and lets it open no new ones, like a firewall.
func (w *Network) Block(from, to string) {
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

// Reconnect ends all blocks.
func (w *Network) Reconnect() {
	w.mu.Lock()
	defer w.mu.Unlock()
	clear(w.disconnected)
	close(w.healed)
	w.healed = make(chan struct{})
}

// Dial connects to a peer port, unless the way is blocked.
func (a Access) Dial(ctx context.Context, address string) (net.Conn, error) {
	for {
		conn, err := a.Transport.Dial(ctx, address)
		if err != nil {
			return nil, err
		}
		healed, disconnected := a.track(conn, address)
		if !disconnected {
			return conn, nil
		}
		_ = conn.Close()
		if a.network.Rejecting {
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
func (a Access) track(conn net.Conn, address string) (healed <-chan struct{}, disconnected bool) {
	a.network.mu.Lock()
	defer a.network.mu.Unlock()
	ends := [2]string{a.name, a.network.owners[address]}
	if a.network.disconnected[ends] {
		return a.network.healed, true
	}
	a.network.conns[conn] = ends
	return nil, false
}
