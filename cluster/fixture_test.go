package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/goleak"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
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

// lines returns the recorded lines that contain a text.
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

// waitFor waits for a line that contains a text.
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
	config  Config
	machine *testMachine
	logs    *logRecorder
	running bool
}

// fastElections shortens the timeouts of Raft, but not so much that a busy machine causes elections.
func fastElections(c *raft.Config) {
	c.HeartbeatTimeout = 400 * time.Millisecond
	c.ElectionTimeout = 400 * time.Millisecond
	c.LeaderLeaseTimeout = 350 * time.Millisecond
}

// newTestNode returns a node that does not run yet. By default it forms a cluster of one node.
func newTestNode(t *testing.T, name string, change ...func(*Config)) *testNode {
	t.Helper()
	n := &testNode{t: t, logs: &logRecorder{}, config: Config{
		DataDir: t.TempDir(), PeerAddr: "127.0.0.1:0", GossipAddr: "127.0.0.1:0", AdvertiseHTTP: "127.0.0.1:1",
		Name: name, BootstrapExpect: 1, RaftMultiplier: 1, Network: TCP{}, TuneRaft: fastElections,
	}}
	for _, f := range change {
		f(&n.config)
	}
	t.Cleanup(n.stop)
	return n
}

// open creates the member without starting it.
func (n *testNode) open() *testNode {
	n.t.Helper()
	if raceDetector { // see needAddressChanges
		if n.config.timing == (timing{}) {
			n.config.timing = defaultTiming(n.config.RaftMultiplier)
		}
		n.config.timing.addressSettling = time.Hour
	}
	n.machine = newTestMachine()
	n.config.Machine, n.config.Log = n.machine, n.logs.log()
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
		if n.ClusterID() == "" {
			return fmt.Errorf("%s has no cluster", n.config.Name)
		}
		return nil
	})
	return n
}

// commit appends an entry on this node, which must be the leader, and returns the index.
func (n *testNode) commit(entry string) uint64 {
	n.t.Helper()
	answer, err := n.appendEntry(testContext(n.t), []byte(entry))
	if err != nil {
		n.t.Fatalf("commit %q on %s: %v", entry, n.config.Name, err)
	}
	return answer.(uint64)
}

// testCluster is a cluster of test nodes.
type testCluster struct {
	t       *testing.T
	network *testNetwork
	nodes   []*testNode
}

// startCluster starts the voters n1, n2, ... and waits for a leader that is ready.
func startCluster(t *testing.T, n int, change ...func(*Config)) *testCluster {
	t.Helper()
	c := &testCluster{t: t, network: newTestNetwork()}
	for i := range n {
		c.add(fmt.Sprintf("n%d", i+1), append([]func(*Config){func(c *Config) { c.BootstrapExpect = n }}, change...)...).start()
	}
	c.leader()
	return c
}

// add adds a node that joins the others. It does not start it.
func (c *testCluster) add(name string, change ...func(*Config)) *testNode {
	c.t.Helper()
	n := newTestNode(c.t, name, func(config *Config) {
		config.Network = c.network.forNode(name)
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
			case n.ClusterID() == "":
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
		answer, err := c.leaderOf(nodes...).appendEntry(testContext(c.t), []byte(entry))
		if err == nil {
			index = answer.(uint64)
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

// testMachine is a state machine that records the log entries.
type testMachine struct {
	mu      sync.Mutex
	state   machineState
	applied chan struct{} // closed when an entry is applied
	held    chan struct{} // gets a value when an entry waits for release
	release chan struct{} // entries wait until it is closed; nil if they need not wait
}

type machineState struct {
	Applied uint64
	Entries []string
}

func newTestMachine() *testMachine {
	return &testMachine{applied: make(chan struct{}), held: make(chan struct{}, 1)}
}

// hold stops the state machine until release is called.
func (j *testMachine) hold() (release func()) {
	j.mu.Lock()
	defer j.mu.Unlock()
	released := make(chan struct{})
	j.release = released
	return sync.OnceFunc(func() {
		j.mu.Lock()
		defer j.mu.Unlock()
		j.release = nil
		close(released)
	})
}

func (j *testMachine) wait() {
	j.mu.Lock()
	released := j.release
	j.mu.Unlock()
	if released != nil {
		select {
		case j.held <- struct{}{}:
		default:
		}
		<-released
	}
}

func (j *testMachine) ApplyBatch(entries []*raft.Log) []any {
	j.wait()
	j.mu.Lock()
	defer j.mu.Unlock()
	responses := make([]any, len(entries))
	for i, entry := range entries {
		if entry.Type != raft.LogCommand || entry.Index <= j.state.Applied {
			continue
		}
		j.state.Entries = append(j.state.Entries, string(entry.Data))
		j.state.Applied = entry.Index
		responses[i] = entry.Index
		if commands, ok := bytes.CutPrefix(entry.Data, []byte(commandPrefix)); ok {
			var results []any
			for c := range strings.SplitSeq(string(commands), "\n") {
				results = append(results, "applied "+c)
			}
			responses[i] = results
		}
	}
	close(j.applied)
	j.applied = make(chan struct{})
	return responses
}

// commandPrefix starts an entry that a batcher made. Other entries have their index as the response.
const commandPrefix = "commands:"

func (j *testMachine) CheckCommand(data []byte) (keys []string, version int, err error) {
	if len(data) == 0 {
		return nil, 0, registry.ErrInvalid
	}
	return []string{string(data)}, 1, nil
}

func (j *testMachine) EncodeEntry(_ int, _ string, commands [][]byte) []byte {
	return append([]byte(commandPrefix), bytes.Join(commands, []byte("\n"))...)
}

func (j *testMachine) EncodeResult(result any) []byte { return []byte(result.(string)) }

func (j *testMachine) DecodeResult(data []byte) (any, error) { return string(data), nil }

func (j *testMachine) Apply(entry *raft.Log) any { return j.ApplyBatch([]*raft.Log{entry})[0] }

func (j *testMachine) Applied() uint64 {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.state.Applied
}

func (j *testMachine) Entries() []string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.Clone(j.state.Entries)
}

func (j *testMachine) WaitForIndex(ctx context.Context, want uint64) error {
	for {
		j.mu.Lock()
		index, changed := j.state.Applied, j.applied
		j.mu.Unlock()
		if index >= want {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (j *testMachine) Snapshot() (raft.FSMSnapshot, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	b, err := json.Marshal(j.state)
	return machineSnapshot(b), err
}

func (j *testMachine) Restore(from io.ReadCloser) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	return json.NewDecoder(from).Decode(&j.state)
}

type machineSnapshot []byte

func (s machineSnapshot) Persist(sink raft.SnapshotSink) error {
	if _, err := sink.Write(s); err != nil {
		_ = sink.Cancel()
		return err
	}
	return sink.Close()
}

func (machineSnapshot) Release() {}

// testNetwork connects test nodes on loopback. It can disconnect two nodes: their connections are closed, and dials wait as
// if the packets were lost. Gossip does not use it.
type testNetwork struct {
	mu           sync.Mutex
	owners       map[string]string // the node that listens at an address
	disconnected map[[2]string]bool
	healed       chan struct{} // closed when all nodes are connected again
	conns        map[net.Conn][2]string
}

func newTestNetwork() *testNetwork {
	return &testNetwork{
		owners: map[string]string{}, disconnected: map[[2]string]bool{}, healed: make(chan struct{}),
		conns: map[net.Conn][2]string{},
	}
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

// forNode returns the network for the node with a name.
func (w *testNetwork) forNode(name string) Network { return nodeNetwork{network: w, name: name} }

type nodeNetwork struct {
	network *testNetwork
	name    string
}

func (e nodeNetwork) Listen(ctx context.Context, address string) (net.Listener, error) {
	listener, err := TCP{}.Listen(ctx, address)
	if err == nil {
		e.network.mu.Lock()
		defer e.network.mu.Unlock()
		e.network.owners[listener.Addr().String()] = e.name
	}
	return listener, err
}

func (e nodeNetwork) Dial(ctx context.Context, address string) (net.Conn, error) {
	for {
		conn, err := TCP{}.Dial(ctx, address)
		if err != nil {
			return nil, err
		}
		healed, disconnected := e.track(conn, address)
		if !disconnected {
			return conn, nil
		}
		_ = conn.Close()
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

// pipeNetwork is a [Network] without sockets, for tests with synctest.
type pipeNetwork struct {
	mu        sync.Mutex
	listeners map[string]*connQueue
}

func newPipeNetwork() *pipeNetwork { return &pipeNetwork{listeners: map[string]*connQueue{}} }

type pipeAddress string

func (pipeAddress) Network() string { return "pipe" }

func (a pipeAddress) String() string { return string(a) }

func (p *pipeNetwork) Listen(_ context.Context, address string) (net.Listener, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.listeners[address] = newConnQueue(pipeAddress(address))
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
	go listener.put(there)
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

func TestMain(m *testing.M) {
	// The tests mostly wait.
	if err := flag.Set("test.parallel", "4"); err != nil {
		panic(err)
	}
	goleak.VerifyTestMain(m, ignoredGoroutines()...)
}

// ignoredGoroutines lists goroutines that may stay after a stop: probes of memberlist that wait some seconds for an answer,
// and futures without a result after Raft has shut down.
func ignoredGoroutines(others ...goleak.Option) []goleak.Option {
	return slices.Concat(others, []goleak.Option{
		goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).probeNode"),
		goleak.IgnoreTopFunction("github.com/hashicorp/raft.(*deferError).Error"),
	})
}
