package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	nethttp "net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/http"
	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/node/drain"
	"github.com/musterhq/muster/node/memlog"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/history"
)

// result is what a finished command has printed, and its exit status.
type result struct {
	t              *testing.T
	status         int
	stdout, stderr string
}

// run runs a command line with MUSTER_ADDR set to addr. The words of line are separated by spaces. More arguments, which can
// contain spaces, follow.
func run(t *testing.T, addr, line string, more ...string) result {
	t.Helper()
	return runProgram(t, program{environ: environment(addr)}, line, more...)
}

func runProgram(t *testing.T, p program, line string, more ...string) result {
	t.Helper()
	var stdout, stderr buffer
	p.stdout, p.stderr = &stdout, &stderr
	if p.environ == nil {
		p.environ = func() []string { return nil }
	}
	status := p.run(t.Context(), append(strings.Fields(line), more...))
	return result{t, status, stdout.String(), stderr.String()}
}

func environment(addr string) func() []string {
	return func() []string { return []string{"MUSTER_ADDR=" + addr} }
}

// want expects an exit status and the whole standard output. A line break at the start of stdout is ignored.
func (r result) want(status int, stdout string) {
	r.t.Helper()
	if r.status != status {
		r.t.Fatalf("exit status %d, want %d; stderr: %s", r.status, status, r.stderr)
	}
	if want := strings.TrimPrefix(stdout, "\n"); r.stdout != want {
		r.t.Errorf("got\n%s\nwant\n%s", r.stdout, want)
	}
}

func (r result) wantSuccess() result {
	r.t.Helper()
	if r.status != exitOK {
		r.t.Fatalf("exit status %d, want 0: %s", r.status, r.stderr)
	}
	return r
}

// wantError expects an exit status, nothing on the standard output, and an error message that contains the words.
func (r result) wantError(status int, words ...string) {
	r.t.Helper()
	r.want(status, "")
	for _, word := range words {
		if !strings.Contains(r.stderr, word) {
			r.t.Errorf("%q is missing in the error message: %s", word, r.stderr)
		}
	}
}

// command is a command that runs in the background.
type command struct {
	t              *testing.T
	stdout, stderr buffer
	interrupt      context.CancelFunc
	status         chan int // receives the exit status
}

func start(t *testing.T, addr, line string, more ...string) *command {
	t.Helper()
	return startProgram(t, program{environ: environment(addr)}, line, more...)
}

func startProgram(t *testing.T, p program, line string, more ...string) *command {
	t.Helper()
	ctx, interrupt := context.WithCancel(t.Context())
	t.Cleanup(interrupt)
	c := &command{t: t, interrupt: interrupt, status: make(chan int, 1)}
	p.stdout, p.stderr = &c.stdout, &c.stderr
	go func() { c.status <- p.run(ctx, append(strings.Fields(line), more...)) }()
	return c
}

// stop interrupts the command and expects an exit status.
func (c *command) stop(want int) {
	c.t.Helper()
	c.interrupt()
	c.wantStatus(want)
}

// wantStatus waits until the command ends.
func (c *command) wantStatus(want int) {
	c.t.Helper()
	select {
	case status := <-c.status:
		if status != want {
			c.t.Errorf("exit status %d, want %d: %s", status, want, c.stderr.String())
		}
	case <-time.After(20 * time.Second):
		c.t.Fatalf("the command does not end: %s", c.stderr.String())
	}
}

// buffer keeps the output of a command that may still run.
type buffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *buffer) Write(text []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(text)
}

func (b *buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// waitFor waits until the buffer contains the text.
func (b *buffer) waitFor(t *testing.T, text string) {
	t.Helper()
	eventually(t, func() error {
		if got := b.String(); !strings.Contains(got, text) {
			return fmt.Errorf("%q is missing in %q", text, got)
		}
		return nil
	})
}

// waitForAll waits until the buffer contains exactly the text. A line break at the start of text is ignored.
func (b *buffer) waitForAll(t *testing.T, text string) {
	t.Helper()
	eventually(t, func() error {
		if got, want := b.String(), strings.TrimPrefix(text, "\n"); got != want {
			return fmt.Errorf("got\n%s\nwant\n%s", got, want)
		}
		return nil
	})
}

func eventually(t *testing.T, check func() error) {
	t.Helper()
	testutil.Eventually(t, 20*time.Second, check)
}

// findInstance returns an instance, or nil.
func findInstance(t *testing.T, addr, service, id string) *registry.Instance {
	t.Helper()
	client, err := api.New(addr)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	response, err := api.Do(t.Context(), client, api.Discover(service, api.Query{Status: api.StatusAny}))
	if err != nil {
		return nil
	}
	for _, i := range response.Body.Instances {
		if i.ID == id {
			return i
		}
	}
	return nil
}

// waitForInstance waits until an instance is registered, or until it is deregistered.
func waitForInstance(t *testing.T, addr, service, id string, registered bool) {
	t.Helper()
	eventually(t, func() error {
		if i := findInstance(t, addr, service, id); (i != nil) != registered {
			return fmt.Errorf("the instance is %v", i)
		}
		return nil
	})
}

// unusedAddress returns the URL of a port on which nothing listens.
func unusedAddress(t *testing.T) string {
	t.Helper()
	l := listen(t)
	defer func() { _ = l.Close() }()
	return "http://" + l.Addr().String()
}

// listen returns a listener that accepts connections, as the kernel does, but never answers.
func listen(t *testing.T) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l
}

// serveHandler returns the URL of a server.
func serveHandler(t *testing.T, handle nethttp.HandlerFunc) string {
	t.Helper()
	s := httptest.NewServer(handle)
	t.Cleanup(s.Close)
	return s.URL
}

// serveProblem answers every request with a problem.
func serveProblem(t *testing.T, p *api.Problem) string {
	t.Helper()
	return serveHandler(t, func(w nethttp.ResponseWriter, _ *nethttp.Request) {
		w.Header().Set("Content-Type", api.TypeProblem)
		w.WriteHeader(p.Status)
		if err := json.NewEncoder(w).Encode(p); err != nil {
			t.Error(err)
		}
	})
}

// fakeCluster is an [http.Node] that commits writes in memory.
type fakeCluster struct {
	*catalog.Catalog
	mu          sync.Mutex            // protects writes and transitions
	transitions []*history.Transition // the latest first
}

// serveCluster returns the URL of a node with an empty registry.
func serveCluster(t *testing.T) string {
	t.Helper()
	return serveNode(t).URL
}

func serveNode(t *testing.T) *httptest.Server {
	t.Helper()
	log := memlog.New("C1")
	t.Cleanup(log.Close)
	node, err := http.New(http.Config{Node: log.Join("n1", "").Node})
	if err != nil {
		t.Fatal(err)
	}
	s := httptest.NewServer(node.Handler())
	t.Cleanup(s.Close)
	return s
}

func (c *fakeCluster) ID() string                                         { return "n1" }
func (c *fakeCluster) ClusterID() string                                  { return "C1" }
func (c *fakeCluster) LeaderHTTP() string                                 { return "" }
func (c *fakeCluster) Ready() error                                       { return nil }
func (c *fakeCluster) Following() error                                   { return nil }
func (c *fakeCluster) Healthy() error                                     { return nil }
func (c *fakeCluster) Diagnose(context.Context) api.Diagnosis             { return api.Diagnosis{} }
func (c *fakeCluster) Self() api.Self                                     { return api.Self{} }
func (c *fakeCluster) Freshness() (time.Duration, bool)                   { return 0, true }
func (c *fakeCluster) ReadIndex(context.Context) (uint64, error)          { return c.State().Index(), nil }
func (c *fakeCluster) MaxCommitIndex(ctx context.Context) (uint64, error) { return c.ReadIndex(ctx) }
func (c *fakeCluster) Watchers() *drain.Watchers                          { return drain.NewWatchers(time.Now()) }

// Submit records transitions with one second between two indexes.
func (c *fakeCluster) Submit(_ context.Context, w fsm.Write) (fsm.Result, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	txn := c.State().Txn()
	index := c.State().Index() + 1
	results, err := txn.Apply(index, w.Operations...)
	if err != nil {
		return fsm.Result{}, err
	}
	for change := range txn.ChangesFrom(0) {
		from, to := history.ConditionOf(change.Old), history.ConditionOf(change.New)
		i, cause := change.Instance(), new(history.Explain(change))
		cause.Term, cause.By = 3, codec.Client{Address: w.By.Address, UserAgent: "test (anna@host)"}
		if from == to && cause.Changes == nil {
			continue
		}
		t := &history.Transition{
			Service: i.Service, ID: i.ID, Index: index, Time: int64(index) * 1e9, From: from, To: to, Cause: cause,
		}
		c.transitions = append([]*history.Transition{t}, c.transitions...)
	}
	c.Publish(txn.Commit(), txn.Changed())
	return fsm.Result{Index: index, Results: results}, nil
}

func (c *fakeCluster) History(service, id string, _ uint64) []*history.Transition {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(c.transitions), func(t *history.Transition) bool {
		return t.Service != service || t.ID != id
	})
}

// Transitions ignores the times in the query.
func (c *fakeCluster) Transitions(q history.Query) (list history.List) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, t := range c.transitions {
		switch {
		case q.Service != "" && q.Service != t.Service || q.ID != "" && q.ID != t.ID:
		case len(list.Transitions) == q.Limit:
			list.More = true
		default:
			list.Transitions = append(list.Transitions, t)
		}
	}
	return list
}

func (c *fakeCluster) Heartbeat(_ context.Context, heartbeats []api.Heartbeat) (api.HeartbeatResponse, error) {
	var r api.HeartbeatResponse
	for _, h := range heartbeats {
		name := api.InstanceName{Service: h.Service, ID: h.ID}
		i, err := c.State().Instance(h.Service, h.ID)
		if err != nil {
			r.Missing = append(r.Missing, name)
			continue
		}
		r.Renewed++
		if h.Digest != "" && h.Digest != codec.Digest(i) {
			r.Differs = append(r.Differs, name)
		}
	}
	return r, nil
}

// Drain returns clients that have not acknowledged, except for the service "orders".
func (c *fakeCluster) Drain(_ context.Context, service string, _ uint64, _ time.Duration) api.DrainResult {
	if service == "orders" {
		return api.DrainResult{Confirmed: 3, Unconfirmed: []string{}}
	}
	return api.DrainResult{Confirmed: 41, Unconfirmed: []string{"gateway", "node:n2"}}
}

func (c *fakeCluster) Backup() (fsm.Backup, error) {
	state := store.NewState()
	state.Index, state.Term, state.Registry = c.State().Index(), 3, c.State()
	return fsm.NewMachine(state, c.ClusterID).Backup()
}

func (c *fakeCluster) Restore(_ context.Context, _ codec.Client, snapshot io.Reader) (fsm.Result, error) {
	machine := fsm.NewMachine(store.NewState(), c.ClusterID)
	if err := machine.Restore(io.NopCloser(snapshot)); err != nil {
		return fsm.Result{}, err
	}
	state := machine.Catalog().State()
	var services []string
	for service := range state.Services() {
		services = append(services, service.Name())
	}
	c.Publish(state, services)
	return fsm.Result{Index: state.Index(), Instances: state.Len(), Services: len(services)}, nil
}

func (c *fakeCluster) InitCluster(_ context.Context, force bool) (api.InitClusterResponse, error) {
	if !force {
		return api.InitClusterResponse{}, fmt.Errorf("%w: the node has heard of cluster C0", fault.ErrConflict)
	}
	return api.InitClusterResponse{ID: "C1", Voters: []string{"n1", "n2"}}, nil
}

func (c *fakeCluster) Transfer(_ context.Context, to string) (string, error) {
	return cmp.Or(to, "n2"), nil
}

func (c *fakeCluster) Remove(_ context.Context, _ codec.Client, node string, force bool) (api.RemoveNodeResponse, error) {
	if node == "n1" && !force {
		return api.RemoveNodeResponse{}, fmt.Errorf("%w: the cluster would lose its quorum", fault.ErrConflict)
	}
	return api.RemoveNodeResponse{ID: node, RaftID: "R1"}, nil
}

func (c *fakeCluster) ClusterEvents() []api.ClusterEvent {
	at := func(second int) time.Time { return time.Now().Add(time.Duration(second-60) * time.Second) }
	return []api.ClusterEvent{
		{Type: store.NodeStarted, Time: at(9), Node: "n1", Cause: store.CauseAfterCrash, Version: "v2", PreviousVersion: "v1", LastSeen: at(1)},
		{Type: store.LeaderElected, Time: at(3), Node: "n2", Term: 8, Cause: store.CauseLost, PreviousLeader: "n1"},
		{Type: store.NodeStopped, Time: at(0), Node: "n3", Version: "v1"},
	}
}

func (c *fakeCluster) Cluster(context.Context) (api.Cluster, error) {
	contact := registry.Duration(8_400 * time.Microsecond)
	return api.Cluster{ID: "C1", Leader: "n1", Term: 3, CommitIndex: 42, Writes: api.Writes{Available: true}, Nodes: []api.Node{
		{
			ID: "n1", RaftID: "R1", HTTP: "http://10.0.0.1:7300", Peer: "10.0.0.1:7301", Gossip: "10.0.0.1:7302",
			Zone: "eu-1a", Version: "v1.2.3", Role: "voter", State: "leader", GossipState: "alive",
			AppliedIndex: 42, LastContact: new(registry.Duration),
		},
		{
			ID: "n2", RaftID: "R2", HTTP: "http://10.0.0.2:7300", Peer: "10.0.0.2:7301", Gossip: "10.0.0.2:7302",
			Version: "v1.2.3", Role: "voter", State: "follower", GossipState: "alive",
			AppliedIndex: 41, LastContact: &contact,
		},
		{ID: "n3", RaftID: "R3", Peer: "10.0.0.3:7301", Role: "nonvoter", State: "unknown", GossipState: "dead"},
	}}, nil
}

// fakeNode is a node of muster server and muster dev.
type fakeNode struct {
	failed chan error

	mu         sync.Mutex
	closeCalls int
}

func newFakeNode() *fakeNode { return &fakeNode{failed: make(chan error, 1)} }

func (n *fakeNode) HTTPAddr() string     { return "127.0.0.1:7300" }
func (n *fakeNode) GossipAddr() string   { return "127.0.0.1:7302" }
func (n *fakeNode) Ready() error         { return nil }
func (n *fakeNode) Failed() <-chan error { return n.failed }

func (n *fakeNode) Close(ctx context.Context) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.closeCalls++
	return ctx.Err()
}

func (n *fakeNode) wantCloseCalls(t *testing.T, want int) {
	t.Helper()
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closeCalls != want {
		t.Errorf("the node was closed %d times, want %d", n.closeCalls, want)
	}
}

// startFakes returns a startFunc that starts these nodes in turn, and fails after the last. It sends each configuration to
// the channel.
func startFakes(nodes ...*fakeNode) (startFunc, <-chan server.Config) {
	configs := make(chan server.Config, len(nodes))
	started := 0
	return func(_ context.Context, c server.Config) (node, error) {
		if started == len(nodes) {
			return nil, errors.New("too many nodes")
		}
		configs <- c
		started++
		return nodes[started-1], nil
	}, configs
}

// wantNoTemporaryFiles expects that TMPDIR is empty.
func wantNoTemporaryFiles(t *testing.T) {
	t.Helper()
	if files, err := os.ReadDir(os.TempDir()); err != nil || len(files) > 0 {
		t.Errorf("temporary files: %v %v, want none", files, err)
	}
}
