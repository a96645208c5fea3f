package consensus

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/goleak"
	"golang.org/x/sync/semaphore"

	"github.com/musterhq/muster/cluster/consensus/workaround"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/clustertest"
	"github.com/musterhq/muster/store/diskstall"
	"github.com/musterhq/muster/store/raftlog"
)

// testTimeout is long because the machine may be busy.
const testTimeout = 30 * time.Second

// testContext returns a context that ends after testTimeout.
func testContext(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	t.Cleanup(cancel)
	return ctx
}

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

func TestMain(m *testing.M) {
	// see [Node.await]
	goleak.VerifyTestMain(m, goleak.IgnoreTopFunction("github.com/hashicorp/raft.(*deferError).Error"))
}

// testConfig is the configuration of a test node.
type testConfig struct {
	Config
	Name, DataDir  string
	CommandVersion int
	syncTime       func() time.Duration // of the next [Storage.Sync]; may be nil
	largeWriteTime time.Duration        // of [Storage.TestWrite]
}

// testNode is Raft and the table of peers, without gossip and membership. It can be restarted.
type testNode struct {
	*Node
	t       *testing.T
	network *testNetwork
	host    string
	config  testConfig
	machine *clustertest.Machine
	logs    *clustertest.Logs
	close   func() // nil unless the node is open
}

// fixedMembership is the id of a cluster.
type fixedMembership string

func (m fixedMembership) JoinedCluster() string { return string(m) }
func (fixedMembership) WaitsFor() string        { return "no members" }
func (fixedMembership) Removed() error          { return nil }

// slowStorage is a storage whose Sync takes a time.
type slowStorage struct {
	*raftlog.Store
	config testConfig
}

func (s slowStorage) Sync() error {
	defer s.config.Stalls.Begin("raft.db", 0)()
	if s.config.syncTime != nil {
		time.Sleep(s.config.syncTime())
	}
	return s.Store.Sync()
}

func (s slowStorage) TestWrite(size int) error {
	time.Sleep(s.config.largeWriteTime)
	return s.Store.TestWrite(size)
}

// newNode returns a node that does not run yet.
func (w *testNetwork) newNode(name string, change ...func(*testConfig)) *testNode {
	w.hosts++
	n := &testNode{t: w.t, network: w, host: fmt.Sprint("127.0.0.", w.hosts), logs: &clustertest.Logs{}}
	n.config = testConfig{Name: name, DataDir: w.t.TempDir(), CommandVersion: 1, Multiplier: 1}
	for _, f := range change {
		f(&n.config)
	}
	w.t.Cleanup(n.stop)
	return n
}

func (n *testNode) RaftID() string   { return "id-" + n.config.Name }
func (n *testNode) PeerAddr() string { return n.peers.Self().PeerAddr }

func (n *testNode) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatalf("%s: %v", n.config.Name, err)
	}
}

// open creates the node without starting it.
func (n *testNode) open() *testNode {
	n.t.Helper()
	c, log := &n.config, n.logs.Logger()
	n.machine = clustertest.NewMachine()
	c.Machine, c.Stalls = n.machine, diskstall.NewMonitor(1, log)
	store, err := raftlog.Open(raftlog.Config{
		DataDir: c.DataDir, RaftID: n.RaftID(), New: n.Node == nil, OnFailure: func(err error) { n.t.Error(err) },
		Stalls: c.Stalls,
		Logger: log, RaftLogger: RaftLogger(log),
	})
	n.must(err)
	port := peer.Config{
		Network: peer.TCP{}, Listen: "127.0.0.1:0", RaftID: n.RaftID(),
		ClusterID: func() string { return "A" }, Log: log,
	}
	if n.network.Network != nil {
		access := n.network.Connect(c.Name, n.host)
		port.Network, port.Listen = access, access.PeerAddr
	}
	noHint := func(string) (peer.Info, bool) { return peer.Info{}, false }
	directory, err := peer.OpenDirectory(n.t.Context(), port,
		peer.Member{Name: c.Name, CommandVersion: c.CommandVersion}, noHint)
	n.must(err)
	table := peer.NewTable(directory, time.Second, func() peer.Status { return peer.Status{RaftStatus: n.Status()} })
	n.Node = New(c.Config, slowStorage{store, *c}, table, log)
	n.close = func() { n.must(n.Stop(context.Background())) }
	return n
}

// run starts an open node.
func (n *testNode) run() *testNode {
	n.t.Helper()
	n.must(n.Start(fixedMembership("A")))
	ctx, cancel := context.WithCancel(context.Background())
	wait := concurrent.Start(ctx, n.peers.Run,
		func(ctx context.Context) { n.Run(ctx, func(error) {}) }, func(context.Context) { _ = n.peers.Port.Serve() })
	n.close = func() {
		cancel()
		defer wait()
		n.must(n.Stop(context.Background()))
	}
	return n
}

func (n *testNode) start() *testNode { return n.open().run() }

func (n *testNode) stop() {
	n.t.Helper()
	if n.close != nil {
		n.close()
		n.close = nil
		n.must(n.storage.Close())
	}
	if n.t.Failed() {
		n.t.Logf("%s:\n%s", n.config.Name, strings.Join(n.logs.Lines(""), ""))
		n.logs = &clustertest.Logs{}
	}
}

// commit appends an entry on this node, which must be the leader, and returns the index.
func (n *testNode) commit(entry string) uint64 {
	n.t.Helper()
	response, err := n.appendEntry(testContext(n.t), []byte(entry))
	if err != nil {
		n.t.Fatalf("commit %q on %s: %v", entry, n.config.Name, err)
	}
	return response.(uint64)
}

// testCluster is a cluster of test nodes.
type testCluster struct {
	t       *testing.T
	network *testNetwork
	nodes   []*testNode
}

// startCluster starts the voters n1, n2, ... and waits for a leader that is ready.
func (w *testNetwork) startCluster(n int, change ...func(*testConfig)) *testCluster {
	w.t.Helper()
	var nodes []*testNode
	for i := range n {
		nodes = append(nodes, w.newNode(fmt.Sprint("n", i+1), change...).start())
	}
	return w.bootstrap(nodes...)
}

// bootstrap forms a cluster of running nodes.
func (w *testNetwork) bootstrap(nodes ...*testNode) *testCluster {
	w.t.Helper()
	var voters []peer.Member
	for _, n := range nodes {
		voters = append(voters, n.peers.Self())
	}
	for _, n := range nodes {
		n.must(n.Bootstrap(voters))
	}
	c := &testCluster{t: w.t, network: w, nodes: nodes}
	c.leader()
	return c
}

// addReplica starts a node without a vote, and waits until it knows the members.
func (c *testCluster) addReplica(name string) *testNode {
	c.t.Helper()
	n := c.network.newNode(name).start()
	n.must(c.leader().ChangeMember(testContext(c.t), raft.AddNonvoter, n.peers.Self()))
	c.nodes = append(c.nodes, n)
	testutil.Eventually(c.t, testTimeout, func() error {
		_, err := n.peers.Member(n.id)
		return err
	})
	return n
}

// bareNode returns a node without Raft and without other nodes.
func bareNode() *Node {
	peers := &peer.Table{Directory: new(peer.Directory)}
	n := &Node{
		config: Config{Multiplier: 1, Machine: clustertest.NewMachine(), ReadIndexInterval: time.Second}, peers: peers,
		leadership: newLeadership(), membership: fixedMembership(""), stepDown: &stepDownMonitor{checkCanLead: noError},
		log: slog.New(slog.DiscardHandler), transport: new(workaround.Transport),
	}
	n.transfers.running, n.transfers.lock = semaphore.NewWeighted(1), newTransferLock()
	return n
}

// leader waits until all nodes follow the same leader and the leader is ready.
func (c *testCluster) leader() *testNode { return c.leaderOf(c.nodes...) }

func (c *testCluster) leaderOf(nodes ...*testNode) *testNode {
	c.t.Helper()
	var leader *testNode
	testutil.Eventually(c.t, testTimeout, func() error {
		leader = nil
		for _, n := range nodes {
			if id, _ := n.Leader(); id == n.RaftID() {
				leader = n
			}
		}
		if leader == nil || leader.readyTerm.Load() != leader.Term() {
			return errors.New("no leader is ready")
		}
		for _, n := range nodes {
			if id, _ := n.Leader(); id != leader.RaftID() {
				return fmt.Errorf("%s does not follow %s", n.config.Name, leader.config.Name)
			}
		}
		return nil
	})
	return leader
}

// commit appends an entry and returns its index. It tries again if the leader changes.
func (c *testCluster) commit(entry string) uint64 { return c.commitOn(c.nodes, entry) }

func (c *testCluster) commitOn(nodes []*testNode, entry string) (index uint64) {
	c.t.Helper()
	testutil.Eventually(c.t, testTimeout, func() error {
		response, err := c.leaderOf(nodes...).appendEntry(testContext(c.t), []byte(entry))
		if err == nil {
			index = response.(uint64)
		}
		return err
	})
	return index
}

// others returns all nodes except one.
func (c *testCluster) others(except *testNode) []*testNode {
	var others []*testNode
	for _, n := range c.nodes {
		if n != except {
			others = append(others, n)
		}
	}
	return others
}
