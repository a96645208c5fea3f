package http

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	nethttp "net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/internal/operation"
	"github.com/musterhq/muster/node/drain"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/catalog"
)

// fakeNode is a [Node] that is a cluster by itself. It commits writes in memory, with the real rules of the registry. Tests
// set the fields before the first request to simulate faults.
type fakeNode struct {
	catalog *catalog.Catalog
	mu      sync.Mutex // protects writes, keys, subscriptions, and the fields that set changes

	id, clusterID, leader string
	age                   time.Duration // of the state
	catchingUp            bool
	notReady              error // returned by Ready
	corrupted             error // returned by Healthy

	cutOff      error // returned by Following
	submitErr   error // returned by Submit and Heartbeat
	submit      func(context.Context) error
	readIndex   uint64                 // returned by ReadIndex if it is larger than the applied index
	commitIndex func() (uint64, error) // replaces MaxCommitIndex
	clusterErr  error                  // returned by ReadIndex, Cluster, Transfer and Remove
	transitions []*codec.Transition    // returned by History and Transitions
	events      []api.ClusterEvent     // returned by ClusterEvents
	restore     func(ctx context.Context, snapshot io.Reader) (fsm.Result, error)

	completeSince time.Time           // returned by Transitions
	query         fsm.TransitionQuery // the last one

	membershipCalls []string
	keys            []string       // idempotency keys of all writes
	clients         []codec.Client // of all writes
	watchers        *drain.Watchers
	subscriptions   []*catalog.Subscription
}

func newFakeNode() *fakeNode {
	return &fakeNode{
		catalog: catalog.New(catalog.NewState()),
		id:      "n1", clusterID: "01CLUSTER", leader: "http://n1.example:7300",
		age: 7 * time.Millisecond, watchers: drain.NewWatchers(time.Now().Add(-drain.Retention)),
	}
}

func (n *fakeNode) ID() string                { return n.id }
func (n *fakeNode) ClusterID() string         { return n.clusterID }
func (n *fakeNode) LeaderHTTP() string        { return n.leader }
func (n *fakeNode) Ready() error              { return n.notReady }
func (n *fakeNode) State() *catalog.State     { return n.catalog.State() }
func (n *fakeNode) Watchers() *drain.Watchers { return n.watchers }
func (n *fakeNode) SubscribeAll() *catalog.Subscription {
	return n.addSubscription(n.catalog.SubscribeAll())
}
func (n *fakeNode) Subscribe(s ...string) *catalog.Subscription {
	return n.addSubscription(n.catalog.Subscribe(s...))
}

func (n *fakeNode) addSubscription(s *catalog.Subscription) *catalog.Subscription {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.subscriptions = append(n.subscriptions, s)
	return s
}

func (n *fakeNode) WaitForIndex(ctx context.Context, index uint64) error {
	return n.catalog.WaitForIndex(ctx, index)
}

func (n *fakeNode) Following() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cutOff
}

func (n *fakeNode) Healthy() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.corrupted
}

func (n *fakeNode) Freshness() (time.Duration, bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.age, !n.catchingUp
}

// set changes fields during a request. This works for age, catchingUp, corrupted and cutOff.
func (n *fakeNode) set(change func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	change()
}

func (n *fakeNode) ReadIndex(context.Context) (uint64, error) {
	return max(n.readIndex, n.State().Index()), n.clusterErr
}

func (n *fakeNode) MaxCommitIndex(ctx context.Context) (uint64, error) {
	if n.commitIndex != nil {
		return n.commitIndex()
	}
	return n.ReadIndex(ctx)
}

func (n *fakeNode) History(service, id string, upTo uint64) []*codec.Transition {
	return slices.DeleteFunc(slices.Clone(n.transitions), func(t *codec.Transition) bool {
		return t.Service != service || t.ID != id || t.Index > upTo
	})
}

// Transitions ignores the times in the query.
func (n *fakeNode) Transitions(q fsm.TransitionQuery) fsm.TransitionList {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.query = q
	list := fsm.TransitionList{CompleteSince: n.completeSince}
	for _, t := range n.transitions {
		if (q.Service == "" || t.Service == q.Service) && t.Index > q.After && t.Index <= q.UpTo {
			list.Transitions = append(list.Transitions, t)
		}
	}
	return list
}

func (n *fakeNode) Submit(ctx context.Context, w fsm.Write) (fsm.Result, error) {
	if n.submitErr != nil {
		return fsm.Result{}, n.submitErr
	}
	if n.submit != nil {
		if err := n.submit(ctx); err != nil {
			return fsm.Result{}, err
		}
	}
	n.mu.Lock()
	n.keys, n.clients = append(n.keys, w.Key), append(n.clients, w.By)
	n.mu.Unlock()
	return n.apply(w.Operations...)
}

// apply commits operations.
func (n *fakeNode) apply(ops ...operation.Operation) (fsm.Result, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	txn := n.State().Txn()
	index := n.State().Index() + 1
	results, err := txn.Apply(index, ops...)
	if err != nil {
		return fsm.Result{Index: index}, err
	}
	n.catalog.Publish(txn.Commit(), txn.Changed())
	return fsm.Result{Index: index, Results: results}, nil
}

// advance applies an entry that changes nothing, like the entries of Raft itself.
func (n *fakeNode) advance(index uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	txn := n.State().Txn()
	txn.SetIndex(index)
	n.catalog.Publish(txn.Commit(), nil)
}

// replaceState publishes a state at an index, without the history before it.
func (n *fakeNode) replaceState(index uint64, instances ...registry.Instance) {
	txn := catalog.NewState().Txn()
	var services []string
	for _, i := range instances {
		txn.Restore(&i)
		services = append(services, i.Service)
	}
	txn.FinishRestore(index)
	n.catalog.Publish(txn.Commit(), services)
}

func (n *fakeNode) Heartbeat(_ context.Context, heartbeats []api.Heartbeat) (api.HeartbeatResponse, error) {
	r := api.HeartbeatResponse{Missing: []api.InstanceName{}, Differs: []api.InstanceName{}}
	for _, h := range heartbeats {
		name := api.InstanceName{Service: h.Service, ID: h.ID}
		i, err := n.State().Instance(h.Service, h.ID)
		if err != nil {
			r.Missing = append(r.Missing, name)
			continue
		}
		r.Renewed++
		if h.Digest != "" && h.Digest != codec.Digest(i) {
			r.Differs = append(r.Differs, name)
		}
	}
	return r, n.submitErr
}

func (n *fakeNode) Drain(ctx context.Context, service string, index uint64, timeout time.Duration) api.DrainResult {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	p := n.watchers.Progress(ctx, service, index, nil)
	return api.DrainResult{Confirmed: p.Acknowledged, Unconfirmed: append([]string{}, p.Pending...)}
}

func (n *fakeNode) Backup() (fsm.Backup, error) {
	state := store.State{Index: n.State().Index(), Term: 1, Registry: n.State()}
	for service := range n.State().Services() {
		for i := range service.Instances() {
			state.Hash.Add(i)
		}
	}
	return fsm.NewMachine(state, n.ClusterID).Backup()
}

func (n *fakeNode) Restore(ctx context.Context, by codec.Client, snapshot io.Reader) (fsm.Result, error) {
	n.clients = append(n.clients, by)
	if n.restore != nil {
		return n.restore(ctx, snapshot)
	}
	summary, err := fsm.Inspect(snapshot)
	return fsm.Result{Index: 7, Instances: summary.Instances, Services: len(summary.Services)}, err
}

func (n *fakeNode) InitCluster(_ context.Context, force bool) (api.InitClusterResponse, error) {
	n.membershipCalls = append(n.membershipCalls, fmt.Sprintf("init, force %t", force))
	return api.InitClusterResponse{ID: "01CLUSTER", Voters: []string{"n1", "n2"}}, n.clusterErr
}

func (n *fakeNode) Transfer(_ context.Context, to string) (string, error) {
	n.membershipCalls = append(n.membershipCalls, fmt.Sprintf("transfer %q", to))
	return n.id, n.clusterErr
}

func (n *fakeNode) Remove(_ context.Context, _ codec.Client, node string, force bool) (api.RemoveNodeResponse, error) {
	n.membershipCalls = append(n.membershipCalls, fmt.Sprintf("remove %q, force %t", node, force))
	return api.RemoveNodeResponse{ID: node, RaftID: "R-" + node}, n.clusterErr
}

func (n *fakeNode) ClusterEvents() []api.ClusterEvent { return n.events }

func (n *fakeNode) Cluster(context.Context) (api.Cluster, error) {
	return api.Cluster{
		ID: n.clusterID, Leader: n.id, Term: 1, CommitIndex: n.State().Index(), Writes: api.Writes{Available: true},
	}, n.clusterErr
}

func (n *fakeNode) Diagnose(context.Context) api.Diagnosis { return api.Diagnosis{} }

func (n *fakeNode) Self() api.Self {
	return api.Self{ID: n.id, ClusterID: n.clusterID, State: "leader", AppliedIndex: n.State().Index()}
}

// fixture is a server with a fake node. Its requests call the handler directly.
type fixture struct {
	testing.TB
	node   *fakeNode
	server *Server
}

func newFixture(t testing.TB) *fixture { return newFixtureWith(t, Config{}) }

// newFixtureWith sets the node of the configuration.
func newFixtureWith(t testing.TB, c Config) *fixture {
	t.Helper()
	node := newFakeNode()
	c.Node = node
	server, err := New(c)
	if err != nil {
		t.Fatal(err)
	}
	return &fixture{t, node, server}
}

const (
	// instance1 is the path of the instance that most tests use.
	instance1 = "/v1/services/payments/instances/payments-1"

	// minimalInstance is the smallest valid body of a registration.
	minimalInstance = `{"address": "10.0.0.7", "port": 8080}`
)

// call sends a request. A header is "Name: value".
func (f *fixture) call(method, target, body string, headers ...string) result {
	f.Helper()
	r, err := parseRequest(method, target, body, headers...)
	if err != nil {
		f.Fatalf("%s %s: %v", method, target, err)
	}
	return f.serve(r)
}

func (f *fixture) get(target string, headers ...string) result {
	f.Helper()
	return f.call("GET", target, "", headers...)
}

func (f *fixture) serve(r *nethttp.Request) result {
	w := httptest.NewRecorder()
	f.server.Handler().ServeHTTP(w, r)
	return result{w, f}
}

// parseRequest returns the request that a server would read from a connection.
func parseRequest(method, target, body string, headers ...string) (*nethttp.Request, error) {
	headers = append(headers, "Host: node.example", fmt.Sprintf("Content-Length: %d", len(body)))
	text := fmt.Sprintf("%s %s HTTP/1.1\r\n%s\r\n\r\n%s", method, target, strings.Join(headers, "\r\n"), body)
	return nethttp.ReadRequest(bufio.NewReader(strings.NewReader(text)))
}

// put registers an instance.
func (f *fixture) put(service, id, body string) registry.Instance {
	f.Helper()
	r := f.call("PUT", api.PathInstance(service, id), body)
	if r.Code != 200 && r.Code != 201 {
		f.Fatalf("status %d: %s", r.Code, r.Body)
	}
	return decode[registry.Instance](r)
}

// register registers minimal instances without a request.
func (f *fixture) register(service string, ids ...string) {
	f.Helper()
	for _, id := range ids {
		i := registry.Instance{Service: service, ID: id, Address: "10.0.0.7", Port: 8080}
		f.apply(operation.Register{Instance: i.Normalize()})
	}
}

func (f *fixture) deregister(service string, ids ...string) {
	f.Helper()
	for _, id := range ids {
		f.apply(operation.Deregister{Service: service, ID: id})
	}
}

func (f *fixture) apply(ops ...operation.Operation) {
	f.Helper()
	if _, err := f.node.apply(ops...); err != nil {
		f.Fatal(err)
	}
}

// wantNoWrite returns a function that fails the test if anything was written since the call of wantNoWrite.
func (f *fixture) wantNoWrite() func() {
	before := f.node.State()
	return func() {
		f.Helper()
		if after := f.node.State(); after != before {
			f.Errorf("the index changed from %d to %d", before.Index(), after.Index())
		}
	}
}

// result is the response to a request.
type result struct {
	*httptest.ResponseRecorder
	t testing.TB
}

func (r result) wantStatus(status int) result {
	r.t.Helper()
	if r.Code != status {
		r.t.Fatalf("status %d, want %d: %s", r.Code, status, r.Body)
	}
	return r
}

func (r result) wantHeader(name, want string) {
	r.t.Helper()
	if got := r.Header().Get(name); got != want {
		r.t.Errorf("header %s: got %q, want %q", name, got, want)
	}
}

func (r result) wantBody(want string) {
	r.t.Helper()
	if got := r.Body.String(); got != want+"\n" {
		r.t.Errorf("got %s, want %s", got, want)
	}
}

// wantProblem expects a problem document with a code, and with the words in its detail.
func (r result) wantProblem(code api.Code, words ...string) api.Problem {
	r.t.Helper()
	p := r.problem()
	if p.Code != code || r.Code != code.Status() {
		r.t.Fatalf("got %d %s, want %s: %s", r.Code, p.Code, code, p.Detail)
	}
	if retryAfter := r.Header().Get("Retry-After"); (retryAfter != "") != code.Retryable() {
		r.t.Errorf("%s has the header Retry-After: %q", code, retryAfter)
	}
	for _, word := range words {
		if !strings.Contains(p.Detail, word) {
			r.t.Errorf("%q is missing in the detail: %s", word, p.Detail)
		}
	}
	return p
}

// wantFailedWrite is wantProblem for a write. It also compares the outcome.
func (r result) wantFailedWrite(code api.Code, outcome api.Outcome, words ...string) {
	r.t.Helper()
	if p := r.wantProblem(code, words...); p.Outcome != outcome {
		r.t.Errorf("%s: got outcome %q, want %q", code, p.Outcome, outcome)
	}
}

func (r result) problem() api.Problem {
	r.t.Helper()
	if mediaType := r.Header().Get("Content-Type"); mediaType != api.TypeProblem {
		r.t.Fatalf("status %d with type %q: %s", r.Code, mediaType, r.Body)
	}
	p := decode[api.Problem](r)
	if p.Type != "about:blank" || p.Title == "" || p.Status != r.Code || p.Detail == "" {
		r.t.Errorf("incomplete problem: %s", r.Body)
	}
	return p
}

// wantCommonHeaders expects the headers that every response has.
func (r result) wantCommonHeaders() {
	r.t.Helper()
	for name, want := range map[string]string{
		api.HeaderNode: "n1", api.HeaderCluster: "01CLUSTER", api.HeaderLeader: "http://n1.example:7300",
		"Cache-Control": "no-store", "X-Content-Type-Options": "nosniff",
	} {
		r.wantHeader(name, want)
	}
	if r.Header().Get(api.HeaderIndex) == "" {
		r.t.Errorf("the header %s is missing", api.HeaderIndex)
	}
}

func decode[T any](r result) T {
	r.t.Helper()
	var v T
	d := json.NewDecoder(strings.NewReader(r.Body.String()))
	d.DisallowUnknownFields()
	if err := d.Decode(&v); err != nil {
		r.t.Fatalf("%v: %s", err, r.Body)
	}
	return v
}

// network is a server with connections in memory, so that synctest can advance the time.
type network struct {
	*fixture
	listener *pipeListener
	client   *nethttp.Client
	served   chan error // the result of Serve
}

// testNetwork runs a test with virtual time and a listening server.
func testNetwork(t *testing.T, test func(t *testing.T, n *network)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		listener := &pipeListener{conns: make(chan net.Conn), closed: make(chan struct{})}
		transport := &nethttp.Transport{DialContext: listener.dial}
		n := &network{newFixture(t), listener, &nethttp.Client{Transport: transport}, make(chan error, 1)}
		go func() { n.served <- n.server.Serve(listener) }()
		defer func() {
			transport.CloseIdleConnections()
			_ = n.server.Shutdown(t.Context())
		}()
		test(t, n)
	})
}

// send sends a request through the HTTP client and reads the whole response.
func (n *network) send(method, target, body string) result {
	n.Helper()
	r, err := nethttp.NewRequest(method, "http://node.example"+target, strings.NewReader(body))
	if err != nil {
		n.Fatal(err)
	}
	response, err := n.client.Do(r)
	if err != nil {
		n.Errorf("%s %s: %v", method, target, err)
		return result{httptest.NewRecorder(), n}
	}
	return n.record(response)
}

// dial opens a connection and writes text to it.
func (n *network) dial(text string) net.Conn {
	n.Helper()
	conn, err := n.listener.dial(n.Context(), "", "")
	if err != nil {
		n.Fatal(err)
	}
	if _, err := io.WriteString(conn, text); err != nil {
		n.Fatal(err)
	}
	return conn
}

// readResponse reads a connection until the server closes it, and returns the first response.
func (n *network) readResponse(conn net.Conn) result {
	n.Helper()
	text, err := io.ReadAll(conn)
	if err != nil {
		n.Fatal(err)
	}
	response, err := nethttp.ReadResponse(bufio.NewReader(strings.NewReader(string(text))), nil)
	if err != nil {
		n.Fatalf("%v: %q", err, text)
	}
	return n.record(response)
}

func (n *network) record(response *nethttp.Response) result {
	n.Helper()
	w := httptest.NewRecorder()
	w.Code = response.StatusCode
	maps.Copy(w.Header(), response.Header)
	_, err := io.Copy(w.Body, response.Body)
	if err := errors.Join(err, response.Body.Close()); err != nil {
		n.Errorf("read the body: %v", err)
	}
	return result{w, n}
}

type pipeListener struct {
	conns     chan net.Conn
	closed    chan struct{}
	closeOnce sync.Once
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error {
	l.closeOnce.Do(func() { close(l.closed) })
	return nil
}

func (l *pipeListener) Addr() net.Addr { return &net.UnixAddr{Name: "pipe", Net: "unix"} }

func (l *pipeListener) dial(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	select {
	case l.conns <- server:
		return client, nil
	case <-l.closed:
		return nil, errors.New("connection refused")
	}
}

// wantDuration expects that virtual time has passed since start.
func wantDuration(t testing.TB, start time.Time, want time.Duration) {
	t.Helper()
	if got := time.Since(start); got != want {
		t.Errorf("took %s, want %s", got, want)
	}
}
