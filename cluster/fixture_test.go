package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/hashicorp/memberlist"

	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/testutil"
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

// logRecorder records log lines.
type logRecorder struct {
	mu       sync.Mutex
	recorded []string
}

func (n *logRecorder) log() *slog.Logger {
	return slog.New(slog.NewTextHandler(n, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

func (n *logRecorder) Write(line []byte) (int, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.recorded = append(n.recorded, string(line))
	return len(line), nil
}

// lines returns the recorded lines that contain a string.
func (n *logRecorder) lines(text string) []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	var found []string
	for _, line := range n.recorded {
		if strings.Contains(line, text) {
			found = append(found, line)
		}
	}
	return found
}

// waitFor waits for a line that contains a string.
func (n *logRecorder) waitFor(t *testing.T, text string) {
	t.Helper()
	testutil.Eventually(t, testTimeout, func() error {
		if len(n.lines(text)) == 0 {
			return fmt.Errorf("no log line contains %q", text)
		}
		return nil
	})
}

// testNode is a member that can be restarted.
type testNode struct {
	*Member
	t       *testing.T
	network *testNetwork
	host    string
	config  Config
	machine *testMachine
	logs    *logRecorder
	running bool

	wrapGossip func(memberlist.Transport) memberlist.Transport // changes the network in memory; may be nil
}

// newNode returns a node that does not run yet. By default it forms a cluster of one node.
func (w *testNetwork) newNode(name string, change ...func(*Config)) *testNode {
	t := w.t
	n := &testNode{t: t, network: w, logs: &logRecorder{}, config: Config{
		DataDir: t.TempDir(), PeerAddr: "127.0.0.1:0", GossipAddr: "127.0.0.1:0", AdvertiseHTTP: "127.0.0.1:1",
		Name: name, BootstrapExpect: 1, RaftMultiplier: 1, Network: peer.TCP{},
	}}
	n.move()
	for _, f := range change {
		f(&n.config)
	}
	t.Cleanup(n.stop)
	return n
}

// open creates the member without starting it.
func (n *testNode) open() *testNode {
	n.t.Helper()
	if testutil.RaceDetector { // see needAddressChanges
		n.config.addressSettling = time.Hour
	}
	n.machine = newTestMachine()
	n.config.Machine, n.config.Log = n.machine, n.logs.log()
	n.connect()
	time.Sleep(time.Millisecond) // Raft ids have the order of the milliseconds in which they were made.
	var err error
	if n.Member, err = New(n.t.Context(), n.config); err != nil {
		n.t.Fatal(err)
	}
	n.running = true
	return n
}

func (n *testNode) start() *testNode {
	n.t.Helper()
	n.open()
	if err := n.Start(); err != nil {
		n.t.Fatal(err)
	}
	return n
}

func (n *testNode) stop() {
	n.t.Helper()
	if n.running {
		n.running = false
		if err := n.Close(context.Background()); err != nil {
			n.t.Errorf("close %s: %v", n.config.Name, err)
		}
	}
	if n.t.Failed() {
		n.t.Logf("%s:\n%s", n.config.Name, strings.Join(n.logs.lines(""), ""))
		n.logs = &logRecorder{}
	}
}

// joining makes a node join the others instead of forming a cluster.
func joining(others ...*testNode) func(*Config) {
	return func(c *Config) {
		c.BootstrapExpect = 0
		for _, o := range others {
			c.Join = append(c.Join, o.GossipAddr())
		}
	}
}

// waitForCluster waits until the node is a member of a cluster.
func (n *testNode) waitForCluster() *testNode {
	n.t.Helper()
	testutil.Eventually(n.t, testTimeout, func() error {
		if n.joinedCluster() == "" {
			return fmt.Errorf("%s has no cluster", n.config.Name)
		}
		return nil
	})
	return n
}

// commit appends an entry on this node, which must be the leader, and returns the index.
func (n *testNode) commit(entry string) uint64 {
	n.t.Helper()
	response, err := n.appender.appendEntry(testContext(n.t), []byte(entry))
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
func (w *testNetwork) startCluster(n int, change ...func(*Config)) *testCluster {
	w.t.Helper()
	c := &testCluster{t: w.t, network: w}
	for i := range n {
		c.add(fmt.Sprintf("n%d", i+1), append([]func(*Config){func(c *Config) { c.BootstrapExpect = n }}, change...)...).start()
	}
	c.leader()
	return c
}

// add adds a node that joins the others. It does not start it.
func (c *testCluster) add(name string, change ...func(*Config)) *testNode {
	c.t.Helper()
	n := c.network.newNode(name, func(config *Config) {
		if len(c.nodes) > 0 {
			joining(c.nodes...)(config)
		}
	})
	for _, f := range change {
		f(&n.config)
	}
	c.nodes = append(c.nodes, n)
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
			id, _ := n.Leader()
			switch {
			case n.joinedCluster() == "":
				return fmt.Errorf("%s has no cluster", n.config.Name)
			case n.RaftID() == id:
				leader = n
			}
		}
		if leader == nil || leader.leadership.readyTerm.Load() != leader.Term() {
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
		response, err := c.leaderOf(nodes...).appender.appendEntry(testContext(c.t), []byte(entry))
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

func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m, ignoredGoroutines()...)
}

// ignoredGoroutines lists goroutines that may stay after a stop: probes of memberlist that wait some seconds for a response,
// and futures without a result after Raft has shut down.
func ignoredGoroutines(others ...goleak.Option) []goleak.Option {
	return slices.Concat(others, []goleak.Option{
		goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).probeNode"),
		goleak.IgnoreTopFunction("github.com/hashicorp/raft.(*deferError).Error"),
	})
}

// waitForServers waits until the nodes have exactly these servers in their configuration, as name:voter or name:nonvoter.
func (c *testCluster) waitForServers(nodes []*testNode, want ...string) {
	c.t.Helper()
	slices.Sort(want)
	for _, n := range nodes {
		testutil.Eventually(c.t, testTimeout, func() error {
			var got []string
			for _, s := range n.raft.servers() {
				got = append(got, serverOf(s).Name+":"+strings.ToLower(s.Suffrage.String()))
			}
			slices.Sort(got)
			if !slices.Equal(got, want) {
				return fmt.Errorf("%s has the servers %v, want %v", n.config.Name, got, want)
			}
			return nil
		})
	}
}

// serversWith returns all nodes for waitForServers, the given ones as nonvoters.
func (c *testCluster) serversWith(nonvoters ...*testNode) (want []string) {
	for _, n := range c.nodes {
		if slices.Contains(nonvoters, n) {
			want = append(want, n.config.Name+":nonvoter")
		} else {
			want = append(want, n.config.Name+":voter")
		}
	}
	return want
}

// restartAs restarts a node with another name, and waits until it follows a leader.
func (n *testNode) restartAs(name string) {
	n.t.Helper()
	n.stop()
	n.config.Name = name
	n.start()
	testutil.Eventually(n.t, testTimeout, func() error {
		if leader, _ := n.Leader(); leader == "" {
			return fmt.Errorf("%s has no leader", name)
		}
		return nil
	})
}
