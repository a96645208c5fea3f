package check

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/history"
)

// tableDelay is how long the table of peers takes to notice that a node has failed.
const tableDelay = 2 * time.Second

// testCluster is a cluster in fake time. Calls arrive immediately, and proposals are committed immediately.
type testCluster struct {
	*testing.T
	nodes map[string]*testNode

	mu       sync.Mutex
	state    *catalog.State
	term     uint64
	leader   string // empty during an election
	entries  int
	history  []*history.Transition // the latest last
	response func(node, instance string) probe.Result
	probes   map[string][]time.Time // by instance
}

type testNode struct {
	*testCluster
	id        string
	checker   *Checker
	evaluator *Evaluator
	stop      context.CancelFunc
	failedAt  time.Time // zero while the node runs
	cutOff    bool      // from all other nodes
}

var (
	passed   = probe.Result{Outcome: probe.Passed, Output: "200 OK"}
	refused  = probe.Result{Outcome: probe.Refused, Output: "connection refused"}
	timedOut = probe.Result{Outcome: probe.Timeout, Output: "no response within 2s"}
)

// runCluster runs a test in a cluster whose leader is n1. At first, all instances pass their checks.
func runCluster(t *testing.T, nodes int, test func(c *testCluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := &testCluster{
			T: t, nodes: map[string]*testNode{}, state: catalog.NewState(), probes: map[string][]time.Time{},
		}
		c.setResponse(func(string, string) probe.Result { return passed })
		c.elect("n1")
		for n := range nodes {
			id := fmt.Sprintf("n%d", n+1)
			c.nodes[id] = &testNode{testCluster: c, id: id}
		}
		var running sync.WaitGroup
		for id, n := range c.nodes {
			n.checker = NewChecker(Config{Name: id, Cluster: n, Peers: n.peers, PeersChanged: nextStatus, Prober: n})
			n.evaluator = NewEvaluator(EvaluatorConfig{
				Term: n.leading, State: c.current, History: c.transitionsOf, Propose: n.propose,
			})
		}
		for _, n := range c.nodes {
			ctx, stop := context.WithCancel(t.Context())
			n.stop = stop
			running.Go(func() { n.checker.Run(ctx) })
		}
		time.Sleep(time.Second)
		test(c)
		for _, n := range c.nodes {
			n.stop()
		}
		running.Wait()
	})
}

// elect starts a new term. An empty leader means that there is none.
func (c *testCluster) elect(leader string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.term++
	c.leader = leader
}

func (c *testCluster) setResponse(response func(node, instance string) probe.Result) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.response = response
}

// setFirst changes the result of the first n instances. The others pass.
func (c *testCluster) setFirst(n int, r probe.Result) {
	c.setResponse(func(_, instance string) probe.Result {
		if instance < instanceID(n) {
			return r
		}
		return passed
	})
}

func (c *testCluster) apply(ops ...operation.Operation) ([]operation.Result, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	txn := c.state.Txn()
	results, err := txn.Apply(c.state.Index()+1, ops...)
	if err != nil {
		return nil, err
	}
	c.entries++
	for change := range txn.ChangesFrom(0) {
		if t := transition(change, time.Now()); t != nil {
			t.Index = c.state.Index() + 1
			c.history = append(c.history, t)
		}
	}
	c.state = txn.Commit()
	for _, n := range c.nodes {
		n.checker.Applied(txn.ChangesFrom(0))
	}
	return results, nil
}

// transition returns the history entry for a change, or nil.
func transition(c operation.Change, now time.Time) *history.Transition {
	from, to := history.ConditionOf(c.Old), history.ConditionOf(c.New)
	if from == to {
		return nil
	}
	cause := new(history.Explain(c))
	i := c.Instance()
	header := history.Header{Service: i.Service, Time: now.UnixNano()}
	return &history.Transition{Header: header, ID: i.ID, From: from, To: to, Cause: cause}
}

func tcpCheck() registry.Check {
	return registry.Check{
		Type: registry.CheckTCP, Interval: registry.Duration(checkInterval),
		Timeout: registry.Duration(2 * time.Second), Fall: 3,
	}
}

const checkInterval = 10 * time.Second

func instanceID(n int) string { return fmt.Sprintf("i%03d", n) }

// add registers one instance. Its address is its ID.
func (c *testCluster) add(id string, check registry.Check) {
	c.Helper()
	i := registry.Instance{Service: "payments", ID: id, Address: id, Port: 80, Checks: []registry.Check{check}}
	if _, err := c.apply(operation.Register{Instance: i.Normalize()}); err != nil {
		c.Fatal(err)
	}
}

// register registers n instances and waits until they are healthy.
func (c *testCluster) register(n int, check registry.Check) {
	c.Helper()
	for k := range n {
		c.add(instanceID(k), check)
	}
	time.Sleep(2 * time.Second)
	c.expect(registry.Healthy, n)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.history = nil
}

func (c *testCluster) instance(id string) *registry.Instance {
	c.Helper()
	i, err := c.current().Instance("payments", id)
	if err != nil {
		c.Fatal(err)
	}
	return i
}

func (c *testCluster) count(status registry.Status) (n int) {
	for i := range c.current().Service("payments").Instances() {
		if i.Status == status {
			n++
		}
	}
	return n
}

func (c *testCluster) expect(status registry.Status, n int) {
	c.Helper()
	if got := c.count(status); got != n {
		c.Errorf("%d instances are %s, want %d", got, status, n)
	}
}

func (c *testCluster) expectNoTransitions() {
	c.Helper()
	if t := c.transitions(); len(t) > 0 {
		c.Fatalf("%d transitions, the first is %+v: %+v", len(t), t[0], t[0].Cause)
	}
}

func (c *testCluster) logEntries() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.entries
}

func (c *testCluster) transitions() []*history.Transition {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.history)
}

func (c *testCluster) transitionsOf(service, id string, _ uint64) (history []*history.Transition) {
	for _, t := range slices.Backward(c.transitions()) {
		if t.Service == service && t.ID == id {
			history = append(history, t)
		}
	}
	return history
}

func (c *testCluster) current() *catalog.State {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.state
}

func (n *testNode) RaftID() string { return n.id }

func (n *testNode) Voters() []string { return make([]string, len(n.nodes)) }

func (n *testNode) leading() (uint64, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.leader != n.id {
		return 0, errors.New("not the leader")
	}
	return n.term, nil
}

// nextStatus returns a channel that is closed when the table of peers has asked the nodes again.
func nextStatus() <-chan struct{} {
	asked := make(chan struct{})
	time.AfterFunc(500*time.Millisecond, func() { close(asked) })
	return asked
}

func (n *testNode) peers() (peers []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for id, other := range n.nodes {
		if id != n.id && !n.cutOff && !other.cutOff &&
			(other.failedAt.IsZero() || time.Since(other.failedAt) < tableDelay) {
			peers = append(peers, id)
		}
	}
	return peers
}

func (n *testNode) Call(ctx context.Context, id, name string, request []byte) ([]byte, error) {
	n.mu.Lock()
	other := n.nodes[id]
	unreachable := id != n.id && (n.cutOff || other.cutOff || !other.failedAt.IsZero())
	n.mu.Unlock()
	if unreachable {
		return nil, errors.New("unreachable")
	}
	handlers := testutil.Handlers{}
	CallConfirm.Handle(handlers, other.checker.HandleConfirm)
	CallResponses.Handle(handlers, other.checker.HandleResponses)
	CallReport.Handle(handlers, other.evaluator.HandleReport)
	return handlers[name](ctx, request)
}

func (n *testNode) CallLeaderIdempotent(ctx context.Context, name string, request []byte) ([]byte, error) {
	for {
		n.mu.Lock()
		leader := n.leader
		n.mu.Unlock()
		if leader != "" {
			if response, err := n.Call(ctx, leader, name, request); err == nil {
				return response, nil
			}
		}
		if !concurrent.Sleep(ctx, 20*time.Millisecond) {
			return nil, ctx.Err()
		}
	}
}

func (n *testNode) Probe(ctx context.Context, t probe.Target) probe.Result {
	if !admitted(t) {
		return probe.Result{Outcome: probe.Error}
	}
	n.mu.Lock()
	response := n.response
	n.probes[t.Address] = append(n.probes[t.Address], time.Now())
	n.mu.Unlock()
	r := response(n.id, t.Address)
	took := time.Millisecond
	if r.Outcome == probe.Timeout {
		took = time.Duration(t.Check.Timeout)
	}
	if !concurrent.Sleep(ctx, took) {
		return probe.Result{Outcome: probe.Error, Output: "canceled"}
	}
	return r
}

func (n *testNode) propose(_ context.Context, term uint64, ops []operation.Operation) ([]operation.Result, error) {
	if current, err := n.leading(); err != nil || current != term {
		return nil, errors.New("not the leader")
	}
	return n.apply(ops...)
}

// isolate lets the checks of one node time out.
func (c *testCluster) isolate(isolated string) {
	c.setResponse(func(node, _ string) probe.Result {
		if node == isolated {
			return timedOut
		}
		return passed
	})
}

func (f proberFunc) Probe(_ context.Context, t probe.Target) probe.Result { return f(t) }

func TestKilledInstancesBecomeUnhealthySoon(t *testing.T) {
	runCluster(t, 3, func(c *testCluster) {
		c.register(50, tcpCheck())
		time.Sleep(3 * time.Second)
		c.setFirst(30, refused)
		time.Sleep(3*checkInterval + 3*time.Second)
		c.expect(registry.Unhealthy, 30)
		for _, transition := range c.transitions() {
			cause := transition.Cause
			if cause.Code != history.CauseCheckFailed || cause.Text != "connection refused" ||
				len(cause.SeenBy) != 3 {
				t.Fatalf("%+v; want a refused connection, seen by 3 nodes", cause)
			}
		}
		if reason := c.instance("i000").Checks[0].Reason; reason != registry.ReasonRefused {
			t.Errorf("reason %q; want refused", reason)
		}
		if n := c.logEntries(); n > 150 {
			t.Errorf("%d log entries; want at most 150", n)
		}
		c.setFirst(0, passed)
		time.Sleep(checkInterval + 3*time.Second)
		c.expect(registry.Healthy, 50)
	})
}

func TestFewerFailuresThanTheThresholdChangeNothing(t *testing.T) {
	for _, result := range []probe.Result{refused, timedOut} {
		runCluster(t, 3, func(c *testCluster) {
			c.register(9, tcpCheck())
			c.setFirst(9, result)
			time.Sleep(2 * checkInterval)
			c.setFirst(0, passed)
			time.Sleep(time.Minute)
			c.expectNoTransitions()
		})
	}
}
