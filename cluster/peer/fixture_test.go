package peer

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"sync"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/concurrent"
)

// pipeNetwork is a [Network] without sockets, for tests with synctest.
type pipeNetwork struct {
	mu        sync.Mutex
	listeners map[string]*concurrent.ConnQueue
}

func newPipeNetwork() *pipeNetwork {
	return &pipeNetwork{listeners: map[string]*concurrent.ConnQueue{}}
}

type pipeAddress string

func (pipeAddress) Network() string { return "pipe" }

func (a pipeAddress) String() string { return string(a) }

func (p *pipeNetwork) Listen(_ context.Context, address string) (net.Listener, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.listeners[address] = concurrent.NewConnQueue(pipeAddress(address))
	return p.listeners[address], nil
}

func (p *pipeNetwork) Dial(_ context.Context, address string) (net.Conn, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	listener, ok := p.listeners[address]
	if !ok {
		return nil, errors.New("there is no listener at " + address)
	}
	here, there := net.Pipe()
	go listener.Put(there)
	return here, nil
}

// dial connects to an address until the test ends.
func dial(t *testing.T, network Network, address string) net.Conn {
	t.Helper()
	conn, err := network.Dial(t.Context(), address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// unresponsiveNetwork is a network that loses all packets.
type unresponsiveNetwork struct{ *pipeNetwork }

func (unresponsiveNetwork) Dial(ctx context.Context, _ string) (net.Conn, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

// openTestPort opens a port without sockets for a node of a cluster.
// With synctest, a goroutine that the port leaves running fails the test.
func openTestPort(t *testing.T, clusterID string) (*Port, *pipeNetwork) {
	t.Helper()
	network := newPipeNetwork()
	return openPortOn(t, network, "here:1", clusterID), network
}

// openPortOn opens a port for the node v.
func openPortOn(t *testing.T, network Network, at, clusterID string, logs ...io.Writer) *Port {
	t.Helper()
	p, err := Open(t.Context(), Config{
		Network: network, Listen: at, RaftID: "v", ClusterID: func() string { return clusterID },
		RecordCluster: func(_, _, _ string) {},
		Admit:         func(context.Context, Process, string) error { return nil },
		Log:           slog.New(slog.NewTextHandler(io.MultiWriter(logs...), nil)),
	})
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// requireClosed waits until the other side closes the connection.
func requireClosed(t *testing.T, conn net.Conn) {
	t.Helper()
	if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("the connection is not closed: %v", err)
	}
}

// here is the address of the port that openTestPort opens.
var here = Address{RaftID: "v", HostPort: "here:1"}

// toHere sends all connections of Raft to [here].
func toHere(raft.ServerAddress) Address { return here }

// peerPair is a pair of nodes without sockets.
type peerPair struct{ caller, callee *Port }

func newPeerPair(t *testing.T, callerCluster, calleeCluster string, handlers map[string]Handler) *peerPair {
	t.Helper()
	callee, network := openTestPort(t, calleeCluster)
	for name, h := range handlers {
		callee.Handle(name, h)
	}
	go callee.Serve() //nolint:errcheck // ends with the port
	return &peerPair{openPortOn(t, network, "there:1", callerCluster), callee}
}

func (k *peerPair) end(t *testing.T) {
	t.Helper()
	if err := errors.Join(k.caller.StopServing(t.Context()), k.callee.StopServing(t.Context())); err != nil {
		t.Error(err)
	}
	k.caller.Close()
	k.callee.Close()
}

func (k *peerPair) call(t *testing.T, name string, request []byte) ([]byte, error) {
	t.Helper()
	return k.caller.Call(t.Context(), here, name, request)
}
