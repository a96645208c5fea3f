package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/internal/operation"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/datadir"
)

// testTimeout is long, because the machine may be busy.
const testTimeout = 40 * time.Second

// trailingLogs is small enough that the Raft log does not start with the first entry after two snapshots, and large enough
// that it includes the entries since the first of them.
const trailingLogs = 300

// testNode is a node that can be stopped and started again.
type testNode struct {
	*Server // nil if it is stopped
	t       *testing.T
	conf    Config
	log     *logBuffer
}

// logBuffer keeps the log of a node. Memberlist may write to it after the end of a test.
type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *logBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// newTestNode returns a stopped node with an empty data directory. It takes a snapshot every 20 entries.
func newTestNode(t *testing.T, name string) *testNode {
	t.Helper()
	log := &logBuffer{}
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

// startTestCluster starts three nodes.
func startTestCluster(t *testing.T) []*testNode {
	t.Helper()
	nodes := []*testNode{newTestNode(t, "n1"), newTestNode(t, "n2"), newTestNode(t, "n3")}
	gossip := []string{freeAddr(t), freeAddr(t), freeAddr(t)}
	for i, n := range nodes {
		n.conf.HTTPAddr, n.conf.PeerAddr, n.conf.GossipAddr = freeAddr(t), freeAddr(t), gossip[i]
		n.conf.Join, n.conf.BootstrapExpect = gossip, 3
		if err := n.tryStart(); err != nil {
			t.Fatal(err)
		}
	}
	for _, n := range nodes {
		testutil.Eventually(t, testTimeout, n.Ready)
	}
	return nodes
}

func freeAddr(t *testing.T) string {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	return l.Addr().String()
}

// tryStart starts the node. It checks the state every second.
func (n *testNode) tryStart() (err error) {
	n.Server, err = start(n.t.Context(), n.conf, time.Second)
	return err
}

// mustStart starts the node and waits until it is ready.
func (n *testNode) mustStart() {
	n.t.Helper()
	if err := n.tryStart(); err != nil {
		n.t.Fatal(err)
	}
	testutil.Eventually(n.t, testTimeout, n.Ready)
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

// submit repeats a write until it is successful.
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

// state describes the state of the node, for comparisons. Each start adds events of the cluster, so it is without them.
func (n *testNode) state() string {
	state := n.machine.State()
	store.Set(&state, store.ClusterEvents{})
	return fmt.Sprintf("%d instances, hash %s", state.Registry.Len(), state.Hash())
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

// The answer to a batch has all instances that were changed, so it can be much larger than the request.
func TestFollowerReturnsLargeResults(t *testing.T) {
	const instances, batch = 100, 20
	_, followers := leaderOf(t, startTestCluster(t))
	metadata := map[string]string{}
	for k := range 60 {
		metadata[fmt.Sprint("key", k)] = strings.Repeat("x", 1000)
	}
	var registrations, reports []operation.Operation
	for k := range instances {
		i := registry.Instance{Service: "payments", ID: fmt.Sprint("p", k), Address: "10.0.0.7", Port: 8080, Metadata: metadata}
		registrations = append(registrations, operation.Register{Instance: i.Normalize()})
		reports = append(reports, operation.ReportHealth{
			Service: i.Service, ID: i.ID, Report: registry.Report{Status: registry.Unhealthy},
		})
	}
	// The race detector makes these writes so slow that the cluster can lose its leader. Each of them can be repeated.
	submit := func(ops []operation.Operation) (outcome node.WriteResult) {
		testutil.Eventually(t, testTimeout, func() error {
			var err error
			outcome, err = followers[0].node.Write(t.Context(), node.Caller{}, node.WriteRequest{Operations: ops})
			return err
		})
		return outcome
	}
	for ops := range slices.Chunk(registrations, batch) {
		submit(ops)
	}
	if outcome := submit(reports); len(outcome.Results) != instances {
		t.Errorf("%d results, want %d", len(outcome.Results), instances)
	}
}

func TestHistoryNamesClientsOfFollowers(t *testing.T) {
	leader, followers := leaderOf(t, startTestCluster(t))
	i := registry.Instance{Service: "payments", ID: "p1", Address: "10.0.0.7", Port: 8080}
	w := fsm.Write{
		By:         codec.Client{Address: "10.0.0.9", UserAgent: "deploy"},
		Operations: []operation.Operation{operation.Register{Instance: i.Normalize()}},
	}
	testutil.Eventually(t, testTimeout, func() error {
		_, err := (RaftLog{followers[0].member}).Propose(t.Context(), w)
		return err
	})
	transitions := leader.machine.History("payments", "p1", leader.machine.Catalog().State().Index())
	if len(transitions) != 1 || transitions[0].Cause.By != w.By {
		t.Errorf("the history of the leader is %+v", transitions)
	}
}

func TestDataDirectoryIsLocked(t *testing.T) {
	n := newTestNode(t, "n1")
	n.mustStart()
	second := newTestNode(t, "n2")
	second.conf.DataDir = n.conf.DataDir
	if err := second.tryStart(); !errors.Is(err, datadir.ErrInUse) || !strings.Contains(err.Error(), n.conf.DataDir) {
		t.Errorf("the second start returned %v", err)
	}
	n.register("p1")
	n.stop()
	if err := second.tryStart(); err != nil {
		t.Errorf("the first node has stopped, but the start returned %v", err)
	}
}

func TestWarningAboutExposedDataDirectory(t *testing.T) {
	n := newTestNode(t, "n1")
	n.mustStart()
	n.stop()
	if strings.Contains(n.log.String(), "chmod") {
		t.Error("a warning about a directory that the node has created")
	}
	if err := os.Chmod(n.conf.DataDir, 0o755); err != nil { //nolint:gosec // The test needs an exposed directory.
		t.Fatal(err)
	}
	n.mustStart()
	if strings.Count(n.log.String(), "chmod 700") != 1 {
		t.Error("no warning about an exposed directory")
	}
}

func TestFailedStartReleasesEverything(t *testing.T) {
	n := newTestNode(t, "n1")
	n.conf.HTTPAddr, n.conf.PeerAddr = freeAddr(t), freeAddr(t)
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", n.conf.PeerAddr)
	if err != nil {
		t.Fatal(err)
	}
	if err := n.tryStart(); err == nil {
		t.Fatal("the node started although its peer port is in use")
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	n.mustStart()
}

// BenchmarkRestart measures the time until a node with 100,000 instances is ready. This includes an election.
func BenchmarkRestart(b *testing.B) {
	const instances, batch = 100_000, 500
	config := Config{
		ID: "n1", DataDir: filepath.Join(b.TempDir(), "data"),
		HTTPAddr: "127.0.0.1:0", PeerAddr: "127.0.0.1:0", GossipAddr: "127.0.0.1:0",
	}
	restart := func() *Server {
		n, err := Start(b.Context(), config)
		if err != nil {
			b.Fatal(err)
		}
		for n.Ready() != nil {
			time.Sleep(time.Millisecond)
		}
		return n
	}
	n := restart()
	for first := 0; first < instances; first += batch {
		ops := make([]operation.Operation, batch)
		for k := range ops {
			i := registry.Instance{
				Service: fmt.Sprintf("service-%05d", (first+k)/10), ID: fmt.Sprintf("i-%06d", first+k), Address: "10.0.0.7", Port: 8080,
				Tags: []string{"v2", "canary"}, Metadata: map[string]string{"version": "2.3.1", "team": "billing"},
				Checks: []registry.Check{{Type: registry.CheckHTTP, Path: "/health"}},
			}
			ops[k] = operation.Register{Instance: i.Normalize()}
		}
		if _, err := n.node.Write(b.Context(), node.Caller{}, node.WriteRequest{Operations: ops}); err != nil {
			b.Fatal(err)
		}
	}
	for b.Loop() {
		b.StopTimer()
		if err := n.Close(b.Context()); err != nil {
			b.Fatal(err)
		}
		b.StartTimer()
		n = restart()
	}
	if n.machine.Catalog().State().Len() != instances {
		b.Errorf("%d instances, want %d", n.machine.Catalog().State().Len(), instances)
	}
	if err := n.Close(b.Context()); err != nil {
		b.Fatal(err)
	}
}
