package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"go.uber.org/goleak"

	"github.com/musterhq/muster/cluster/consensus"
	"github.com/musterhq/muster/cluster/gossip"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/clustertest"
	"github.com/musterhq/muster/store/diskstall"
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

// testNode is a member that can be restarted.
type testNode struct {
	*Member
	t       *testing.T
	network *testNetwork
	host    string
	config  Config
	machine *clustertest.Machine
	logs    *clustertest.Logs
	running bool

	wrapGossip func(memberlist.Transport) memberlist.Transport // changes the network in memory; may be nil
}

// newNode returns a node that does not run yet. By default it forms a cluster of one node.
func (w *testNetwork) newNode(name string, change ...func(*Config)) *testNode {
	t := w.t
	n := &testNode{t: t, network: w, logs: &clustertest.Logs{}, config: Config{
		DataDir: t.TempDir(), PeerAddr: "127.0.0.1:0", Network: peer.TCP{},
		Gossip: gossip.Config{Listen: "127.0.0.1:0"},
		Self:   peer.Info{Name: name, HTTPAddr: "127.0.0.1:1", BootstrapExpect: 1},
		Raft:   consensus.Config{Multiplier: 1, Stalls: diskstall.NewMonitor(1, slog.New(slog.DiscardHandler))},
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
		n.config.Membership.AddressSettling = time.Hour
	}
	n.machine = clustertest.NewMachine()
	n.config.Raft.Machine, n.config.Log = n.machine, n.logs.Logger()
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
			n.t.Errorf("close %s: %v", n.config.Self.Name, err)
		}
	}
	if n.t.Failed() {
		n.t.Logf("%s:\n%s", n.config.Self.Name, strings.Join(n.logs.Lines(""), ""))
		n.logs = &clustertest.Logs{}
	}
}

// joining makes a node join the others instead of forming a cluster.
func joining(others ...*testNode) func(*Config) {
	return func(c *Config) {
		c.Self.BootstrapExpect = 0
		for _, o := range others {
			c.Gossip.Join = append(c.Gossip.Join, o.GossipAddr())
		}
	}
}

// waitForCluster waits until the node is a member of a cluster.
func (n *testNode) waitForCluster() *testNode {
	n.t.Helper()
	testutil.Eventually(n.t, testTimeout, func() error {
		if n.JoinedCluster() == "" {
			return fmt.Errorf("%s has no cluster", n.config.Self.Name)
		}
		return nil
	})
	return n
}

// commit appends an entry on this node, which must be the leader, and returns the index.
func (n *testNode) commit(entry string) uint64 {
	n.t.Helper()
	index, err := n.tryCommit(testContext(n.t), entry)
	if err != nil {
		n.t.Fatalf("commit %q on %s: %v", entry, n.config.Self.Name, err)
	}
	return index
}

func (n *testNode) tryCommit(ctx context.Context, entry string) (index uint64, err error) {
	_, err = n.ProposeAsLeader(ctx, commandOf(entry))
	return n.machine.Applied(), err
}

func commandOf(name string) consensus.EncodedCommand {
	return consensus.EncodedCommand{Data: []byte(name), Version: 1}
}

// commands returns what the node has applied.
func (n *testNode) commands() []string {
	commands := n.machine.Entries()
	for i, entry := range commands {
		commands[i] = strings.TrimPrefix(entry, clustertest.CommandPrefix)
	}
	return commands
}

func (n *testNode) PeerAddr() string   { return n.Self().PeerAddr }
func (n *testNode) GossipAddr() string { return n.Gossip.Self().GossipAddr }
func (n *testNode) LeaderName() string { return n.NameOf(n.KnownLeader()) }

// receive passes a request in JSON to a handler of this node, as if another node had sent it.
func (n *testNode) receive(name string, request any) error {
	encoded, _ := json.Marshal(request)
	_, err := n.Call(testContext(n.t), n.RaftID(), name, encoded)
	return err
}

// callAt sends a call to a node at an address.
func (n *testNode) callAt(to peer.Member) error {
	_, err := n.Port.Call(testContext(n.t), peer.Address{RaftID: to.RaftID, HostPort: to.PeerAddr}, "term", nil)
	return err
}

// connectRaft returns an error if a node closes a new Raft connection from this one.
func (n *testNode) connectRaft(to peer.Member) error {
	conn, err := n.RaftLayer().Dial(to.RaftAddress(), time.Second)
	if err != nil {
		return err
	}
	defer conn.Close()
	_ = conn.SetReadDeadline(time.Now().Add(time.Second))
	if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
		return err
	}
	return nil
}

// newGossipOnly returns a node that expects three voters, and only runs gossip.
func (w *testNetwork) newGossipOnly() *testNode {
	w.t.Helper()
	n := w.newNode("n1", func(c *Config) { c.Self.BootstrapExpect = 3 }).open()
	if err := n.Gossip.Start(w.t.Context(), n.Manager, nil); err != nil {
		w.t.Fatal(err)
	}
	return n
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
		c.add(fmt.Sprintf("n%d", i+1),
			append([]func(*Config){func(c *Config) { c.Self.BootstrapExpect = n }}, change...)...).start()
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
			case n.JoinedCluster() == "":
				return fmt.Errorf("%s has no cluster", n.config.Self.Name)
			case n.RaftID() == id:
				leader = n
			}
		}
		if leader == nil || leader.ReadyTerm() != leader.Term() {
			return errors.New("no leader is ready")
		}
		for _, n := range nodes {
			if id, _ := n.Leader(); id != leader.RaftID() {
				return fmt.Errorf("%s does not follow %s", n.config.Self.Name, leader.config.Self.Name)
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
	testutil.Eventually(c.t, testTimeout, func() (err error) {
		index, err = c.leaderOf(nodes...).tryCommit(testContext(c.t), entry)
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

// ignoredGoroutines lists goroutines that may stay after a stop: probes of memberlist that wait some seconds for a
// response, and futures without a result after Raft has shut down.
func ignoredGoroutines(others ...goleak.Option) []goleak.Option {
	return slices.Concat(others, []goleak.Option{
		goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).probeNode"),
		goleak.IgnoreTopFunction("github.com/hashicorp/raft.(*deferError).Error"),
	})
}

// waitForServers waits until the nodes have exactly these servers in their configuration, as name:voter or
// name:nonvoter.
func (c *testCluster) waitForServers(nodes []*testNode, want ...string) {
	c.t.Helper()
	slices.Sort(want)
	for _, n := range nodes {
		testutil.Eventually(c.t, testTimeout, func() error {
			var got []string
			for _, s := range n.Members() {
				got = append(got, s.Name+map[bool]string{true: ":voter", false: ":nonvoter"}[s.Voter])
			}
			slices.Sort(got)
			if !slices.Equal(got, want) {
				return fmt.Errorf("%s has the servers %v, want %v", n.config.Self.Name, got, want)
			}
			return nil
		})
	}
}

// serversWith returns all nodes for waitForServers, the given ones as nonvoters.
func (c *testCluster) serversWith(nonvoters ...*testNode) (want []string) {
	for _, n := range c.nodes {
		if slices.Contains(nonvoters, n) {
			want = append(want, n.config.Self.Name+":nonvoter")
		} else {
			want = append(want, n.config.Self.Name+":voter")
		}
	}
	return want
}

// restartAs restarts a node with another name, and waits until it follows a leader.
func (n *testNode) restartAs(name string) {
	n.t.Helper()
	n.stop()
	n.config.Self.Name = name
	n.start()
	testutil.Eventually(n.t, testTimeout, func() error {
		if leader, _ := n.Leader(); leader == "" {
			return fmt.Errorf("%s has no leader", name)
		}
		return nil
	})
}

func (n *testNode) NodeURLs() (urls []string) {
	for _, node := range n.Nodes() {
		urls = append(urls, node.HTTP)
	}
	return urls
}
