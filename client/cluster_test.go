package client

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/fsm"
	musterhttp "github.com/musterhq/muster/http"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil/memnet"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/node/memlog"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

var network memnet.Network

// testCluster is a cluster of real nodes on a log in memory.
// Its leader has no address, so every node that clients reach can fall behind.
type testCluster struct {
	t       *testing.T
	id      string
	log     *memlog.Log
	leader  *memlog.Member
	nodes   []*testNode
	refusal atomic.Pointer[error] // of all writes of clients
	access  *node.Access          // of the nodes that clients reach

	mu     sync.Mutex
	writes []operation.Operation     // of the test
	states map[uint64]*catalog.State // after each of them, by index
}

func newCluster(t *testing.T, id string) *testCluster {
	c := &testCluster{t: t, id: id}
	c.start()
	c.remove("none", "none") // A Raft log is never empty, and index 0 means that a node has no cluster.
	t.Cleanup(func() { c.log.Close() })
	return c
}

func (c *testCluster) start() {
	c.log = memlog.New(c.id)
	c.leader = c.log.Join("leader", "")
	c.writes, c.states = nil, map[uint64]*catalog.State{}
}

func (c *testCluster) state() *catalog.State { return c.leader.Machine.Catalog().State() }

// write commits an operation and returns its index.
func (c *testCluster) write(op operation.Operation) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, err := c.leader.Node.Write(context.Background(), node.Caller{},
		node.WriteRequest{Operations: []operation.Operation{op}})
	if err != nil && !isNotFound(err) {
		c.t.Error(err)
	}
	index := c.leader.Node.Applied()
	c.writes, c.states[index] = append(c.writes, op), c.state()
	return index
}

// put registers an instance, and reports its status if it has another one.
func (c *testCluster) put(service, id string, status registry.Status) uint64 {
	i := registry.Instance{Service: service, ID: id, Address: "10.0.0.1", Port: 80}
	// so that each registration is a change
	i.Metadata = map[string]string{"after": fmt.Sprint(c.leader.Node.Applied())}
	index := c.write(operation.Register{Instance: i.Normalize()})
	if c.state().Service(service).Get(id).Status == status {
		return index
	}
	return c.write(operation.ReportHealth{Service: service, ID: id, Report: registry.Report{Status: status}})
}

func (c *testCluster) remove(service, id string) {
	c.write(operation.Deregister{Service: service, ID: id})
}

// drain deregisters an instance, and lets the drain run in the background. It returns the index.
func (c *testCluster) drain(ctx context.Context, service, id string) uint64 {
	request := node.WriteRequest{
		Operations: []operation.Operation{operation.Deregister{Service: service, ID: id}}, Drain: api.MaxDrain,
	}
	go func() { _, _ = c.leader.Node.Write(ctx, node.Caller{}, request) }()
	synctest.Wait()
	return c.leader.Node.Applied()
}

// has reports whether an instance of the service payments is registered.
func (c *testCluster) has(id string) bool {
	_, err := c.state().Instance("payments", id)
	return err == nil
}

// forgetAll removes the instances of the service payments.
func (c *testCluster) forgetAll(except ...string) {
	for i := range c.state().Service("payments").Instances() {
		if !slices.Contains(except, i.ID) {
			c.remove(i.Service, i.ID)
		}
	}
}

// rewind restarts the cluster without the last writes, as if all disks were restored from older data.
func (c *testCluster) rewind(lost int) {
	old, writes, nodes := c.log, c.writes, c.nodes
	defer old.Close()
	c.start()
	for _, op := range writes[:len(writes)-lost] {
		c.write(op)
	}
	c.nodes = nil
	for _, n := range nodes {
		n.join(c)
	}
}

// refusingLog refuses writes with [testCluster.refusal], and registrations in the zone "forbidden".
type refusingLog struct {
	node.Log
	cluster *testCluster
}

func (l refusingLog) Propose(ctx context.Context, op fsm.Command) (fsm.Result, error) {
	if err := l.cluster.refusal.Load(); err != nil {
		return fsm.Result{}, *err
	}
	for n, op := range op.(fsm.Write).Operations {
		if r, ok := op.(operation.Register); ok && r.Instance.Zone == "forbidden" {
			return fsm.Result{}, &operation.Error{Position: n, Err: api.ErrForbidden}
		}
	}
	return l.Log.Propose(ctx, op)
}

// testNode serves the API of a node. It records the requests, and can disturb them.
type testNode struct {
	*httptest.Server
	member    *memlog.Member
	frozen    atomic.Bool  // Streams stay open, but deliver nothing.
	maxEvents atomic.Int64 // of a stream; 0 means no limit

	mu      sync.Mutex
	handler http.Handler
	before  func(w http.ResponseWriter, r *http.Request) (handled bool)
	asked   []string // method and URI of all requests
	acks    []uint64 // that the node has accepted
	ended   []string // watches that the node has ended
}

func startNode(t *testing.T, c *testCluster) *testNode {
	n := &testNode{}
	n.Server = network.NewServer(n)
	t.Cleanup(func() {
		n.CloseClientConnections()
		n.Close()
	})
	n.join(c)
	return n
}

// join serves a new member of a cluster at the address of n.
func (n *testNode) join(c *testCluster) {
	c.nodes = append(c.nodes, n)
	n.member = c.log.Join(fmt.Sprint("n", len(c.nodes)), n.URL, func(config *node.Config) {
		config.Log, config.Access = refusingLog{config.Log, c}, c.access
	})
	server, err := musterhttp.New(musterhttp.Config{Node: n.member.Node})
	if err != nil {
		c.t.Fatal(err)
	}
	n.mu.Lock()
	n.handler = server.Handler()
	n.mu.Unlock()
	n.CloseClientConnections()
}

// intercept sets a handler that runs before that of the node, like a proxy. It closes all connections.
func (n *testNode) intercept(before func(w http.ResponseWriter, r *http.Request) (handled bool)) {
	n.mu.Lock()
	n.before = before
	n.mu.Unlock()
	n.CloseClientConnections()
}

// breaksAfter closes each stream after a number of events, even between events of one index; 0 turns it off.
func (n *testNode) breaksAfter(events int) {
	n.maxEvents.Store(int64(events))
	n.CloseClientConnections()
}

func (n *testNode) requests() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.asked)
}

func (n *testNode) acknowledged() []uint64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.acks)
}

func (n *testNode) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	n.mu.Lock()
	n.asked = append(n.asked, r.Method+" "+r.RequestURI)
	before, handler := n.before, n.handler
	n.mu.Unlock()
	switch {
	case before != nil && before(w, r):
	case r.URL.Path == api.PathWatch:
		handler.ServeHTTP(&faultyStream{ResponseWriter: w, node: n}, r)
	case strings.HasPrefix(r.URL.Path, api.PathWatch):
		handler.ServeHTTP(&ackRecorder{w, n, r, peekBody(r)}, r)
	default:
		handler.ServeHTTP(w, r)
	}
}

// peekBody returns the body of a request and leaves it readable.
func peekBody(r *http.Request) []byte {
	var body []byte
	if r.Body != nil {
		body, _ = io.ReadAll(r.Body)
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	return body
}

// ackRecorder records an acknowledgement or the end of a watch if the node accepts it.
type ackRecorder struct {
	http.ResponseWriter
	node    *testNode
	request *http.Request
	body    []byte
}

func (a *ackRecorder) WriteHeader(status int) {
	a.node.mu.Lock()
	defer a.node.mu.Unlock()
	var ack api.AckRequest
	switch {
	case status != http.StatusNoContent:
	case a.request.Method == http.MethodDelete:
		a.node.ended = append(a.node.ended, a.request.URL.Path)
	case json.Unmarshal(a.body, &ack) == nil:
		a.node.acks = append(a.node.acks, *ack.Index)
	}
	a.ResponseWriter.WriteHeader(status)
}

// faultyStream freezes or breaks the stream of a watch.
type faultyStream struct {
	http.ResponseWriter
	node   *testNode
	events int64
}

func (s *faultyStream) Unwrap() http.ResponseWriter { return s.ResponseWriter }

func (s *faultyStream) Write(b []byte) (int, error) {
	if s.node.frozen.Load() {
		return len(b), nil
	}
	for line := range bytes.Lines(b) {
		if limit := s.node.maxEvents.Load(); limit > 0 && s.events >= limit {
			return 0, errors.New("the stream is broken")
		}
		if _, err := s.ResponseWriter.Write(line); err != nil {
			return 0, err
		}
		s.events += int64(bytes.Count(line, []byte("\n")))
	}
	return len(b), nil
}

func problem(w http.ResponseWriter, code api.Code) {
	w.WriteHeader(code.Status())
	_ = json.NewEncoder(w).Encode(api.NewProblem(code, "said so"))
}

// refuse responds with no_leader.
func refuse(w http.ResponseWriter, _ *http.Request) bool {
	problem(w, api.CodeNoLeader)
	return true
}

// newClient returns a client for the nodes, which is closed at the end of the test.
func newClient(t *testing.T, change func(*Config), nodes ...*testNode) *Client {
	t.Helper()
	config := Config{
		Timeout:   2 * time.Second,
		Transport: &http.Transport{DialContext: network.DialContext},
		Logger:    slog.New(slog.DiscardHandler),
	}
	for _, n := range nodes {
		config.Addrs = append(config.Addrs, n.URL)
	}
	if change != nil {
		change(&config)
	}
	c, err := New(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// limited returns a context that ends tests which would wait forever.
func limited(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	t.Cleanup(cancel)
	return ctx
}

// watchUntilBreak is [Client.Watch] for a loop that ends by itself. The test fails if it does not within 20 s.
func watchUntilBreak(t *testing.T, c *Client, service string) iter.Seq2[registry.Snapshot, error] {
	return func(yield func(registry.Snapshot, error) bool) {
		t.Helper()
		ctx := limited(t)
		for s, err := range c.Watch(ctx, service) {
			if !yield(s, err) {
				return
			}
		}
		if ctx.Err() != nil {
			t.Errorf("the watch of %s did not yield what the test waits for", service)
		}
	}
}

func idsOf(instances []registry.Instance) []string {
	ids := []string{}
	for _, i := range instances {
		ids = append(ids, i.ID)
	}
	return ids
}
