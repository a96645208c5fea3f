package server

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	nethttp "net/http"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/simnet"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/history"
)

// testTimeout is long, because the machine may be busy.
const testTimeout = 40 * time.Second

// trailingLogs is small enough that the Raft log does not start with the first entry after two snapshots, and large
// enough that it includes the entries since the first of these snapshots.
const trailingLogs = 300

// testNode is a node that can be stopped and started again.
type testNode struct {
	*Server // nil if it is stopped
	t       *testing.T
	conf    Config
	log     *testutil.LogBuffer // Memberlist may write to it after the end of a test.
	network *testNetwork        // nil for real sockets
	host    string              // in the network

	gossipBlocked bool      // in the network
	startedAt     time.Time // of the latest try
}

// newTestNode returns a stopped node with real sockets and an empty data directory.
// It takes a snapshot every 20 entries.
func newTestNode(t *testing.T, name string) *testNode {
	t.Helper()
	log := new(testutil.LogBuffer)
	n := &testNode{t: t, log: log, conf: Config{
		ID: name, DataDir: filepath.Join(t.TempDir(), "data"),
		HTTPAddr: "127.0.0.1:0", PeerAddr: "127.0.0.1:0", GossipAddr: "127.0.0.1:0",
		SnapshotThreshold: 20, TrailingLogs: trailingLogs, Logger: slog.New(slog.NewTextHandler(log, nil)),
	}}
	t.Cleanup(func() {
		n.stop()
		if t.Failed() {
			t.Logf("log of %s:\n%s", name, log)
		}
	})
	return n
}

// testNetwork is a network in memory.
type testNetwork struct {
	*simnet.Network
	t      *testing.T
	hosts  int
	client *nethttp.Client
}

// simulate runs a test in virtual time, where the load of the machine can't cause an election. The files are real.
func simulate(t *testing.T, test func(t *testing.T, network *testNetwork)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) })      // Probes of memberlist outlast their node.
		network := simnet.New(rand.New(rand.NewPCG(1, 1))) // The numbers only vary the delays.
		host := network.NewTransport("127.0.1.1")
		transport := &nethttp.Transport{
			MaxIdleConnsPerHost: 64,
			DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
				return host.Dial(ctx, address)
			},
		}
		t.Cleanup(func() {
			transport.CloseIdleConnections()
			_ = host.Shutdown()
		})
		test(t, &testNetwork{Network: network, t: t, client: &nethttp.Client{Transport: transport}})
	})
}

// newNode is like [newTestNode] for a node in this network.
func (w *testNetwork) newNode(name string) *testNode {
	w.hosts++
	n := newTestNode(w.t, name)
	n.network, n.host = w, fmt.Sprint("127.0.0.", w.hosts)
	n.conf.HTTPAddr = n.host + ":7300"
	n.conf.PeerAddr, n.conf.GossipAddr = fmt.Sprint(n.host, ":", simnet.PeerPort),
		fmt.Sprint(n.host, ":", simnet.GossipPort)
	return n
}

// startCluster starts three nodes. Afterwards the log is idle.
func (w *testNetwork) startCluster() []*testNode {
	w.t.Helper()
	nodes := []*testNode{w.newNode("n1"), w.newNode("n2"), w.newNode("n3")}
	gossip := []string{nodes[0].conf.GossipAddr, nodes[1].conf.GossipAddr, nodes[2].conf.GossipAddr}
	for _, n := range nodes {
		n.conf.Join, n.conf.BootstrapExpect = gossip, 3
		if err := n.tryStart(); err != nil {
			w.t.Fatal(err)
		}
	}
	for _, n := range nodes {
		testutil.Eventually(w.t, testTimeout, n.Ready)
	}
	for _, n := range nodes {
		n.awaitStartRecords(nodes...)
	}
	return nodes
}

func (n *testNode) tryStart() (err error) {
	n.startedAt = time.Now()
	if n.network == nil {
		n.Server, err = Start(n.t.Context(), n.conf)
		return err
	}
	host := n.network.NewTransport(n.host)
	n.conf.Network = host
	gossip := host
	if n.gossipBlocked {
		gossip = simnet.New(rand.New(rand.NewPCG(1, 1))).NewTransport(n.host)
	}
	n.Server, err = start(n.t.Context(), n.conf, sockets{
		listenHTTP: func(ctx context.Context, _, address string) (net.Listener, error) {
			return host.Listen(ctx, address)
		},
		gossip: gossip,
	})
	if err != nil {
		_ = host.Shutdown()
	}
	return err
}

// mustStart starts the node, and waits until it is ready and has recorded its start.
func (n *testNode) mustStart() {
	n.t.Helper()
	if err := n.tryStart(); err != nil {
		n.t.Fatal(err)
	}
	testutil.Eventually(n.t, testTimeout, n.Ready)
	n.awaitStartRecords(n)
}

// recordedStarts returns the starts of a node that this node has in its history, the oldest first.
func (n *testNode) recordedStarts(name string) (starts []history.NodeStart) {
	for _, r := range n.machine.State().History().Since(0) {
		if change, ok := r.(*history.ClusterChange); ok && change.Start.Node == name {
			starts = append(starts, change.Start)
		}
	}
	return starts
}

// awaitStartRecords waits until this node has applied the entries that some nodes write after their start.
func (n *testNode) awaitStartRecords(nodes ...*testNode) {
	n.t.Helper()
	for _, other := range nodes {
		isLatest := func(s history.NodeStart) bool { // Copied files can have records from the future.
			return s.At >= other.startedAt.UnixNano() && s.At <= time.Now().UnixNano()
		}
		testutil.Eventually(n.t, testTimeout, func() error {
			if !slices.ContainsFunc(n.recordedStarts(other.conf.ID), isLatest) {
				return fmt.Errorf("%s has no record of the start of %s", n.conf.ID, other.conf.ID)
			}
			return nil
		})
	}
}

func (n *testNode) stop() {
	n.t.Helper()
	if n.Server == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	if err := n.Close(ctx); err != nil {
		n.t.Errorf("close %s: %v", n.conf.ID, err)
	}
	n.Server = nil
}

// submit retries a write until it is successful.
func (n *testNode) submit(op operation.Operation) {
	n.t.Helper()
	testutil.Eventually(n.t, testTimeout, func() error {
		_, err := n.node.Write(n.t.Context(), node.Caller{}, node.WriteRequest{Operations: []operation.Operation{op}})
		if errors.Is(err, registry.ErrInstanceNotFound) || errors.Is(err, registry.ErrServiceNotFound) {
			return nil
		}
		return err
	})
}

func (n *testNode) register(id string) {
	n.t.Helper()
	i := registry.Instance{Service: "payments", ID: id, Address: "10.0.0.7", Port: 8080}
	n.submit(operation.Register{Instance: i.Normalize()})
}

func (n *testNode) deregister(id string) {
	n.t.Helper()
	n.submit(operation.Deregister{Service: "payments", ID: id})
}

// state describes the state of the node, for comparisons. It leaves out the records of the starts of nodes, so it is
// the same after a restart.
func (n *testNode) state() string {
	state := n.machine.State()
	hash := sha256.New()
	for _, content := range state.Tables() {
		if _, isHistory := content.(history.History); !isHistory {
			fmt.Fprintln(hash, content.Hash())
		}
	}
	for _, r := range state.History().Since(0) {
		if change, ok := r.(*history.ClusterChange); ok && change.Action == history.ActionNodeStarted {
			continue
		}
		if err := json.NewEncoder(hash).Encode(r); err != nil {
			n.t.Fatal(err)
		}
	}
	return fmt.Sprintf("%d instances, hash %x", state.Registry.Len(), hash.Sum(nil))
}

func leaderOf(t *testing.T, nodes []*testNode) (leader *testNode, followers []*testNode) {
	t.Helper()
	testutil.Eventually(t, testTimeout, func() error {
		leader, followers = nil, nil
		for _, n := range nodes {
			if _, err := n.member.ReadIndex(t.Context()); err == nil && n.member.IsLeader() {
				leader = n
			} else {
				followers = append(followers, n)
			}
		}
		if leader == nil {
			return errors.New("there is no leader")
		}
		return nil
	})
	return leader, followers
}
