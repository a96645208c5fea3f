package check

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/internal/operation"
	"github.com/musterhq/muster/internal/pause"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// gossipDelay is how long gossip takes at most to notice that a node has failed.
const gossipDelay = 7 * time.Second

// testCluster is a cluster in fake time. Calls arrive at once, and proposals are committed at once.
type testCluster struct {
	*testing.T
	nodes map[string]*testNode

	mu      sync.Mutex
	state   *catalog.State
	term    uint64
	leader  string // empty during an election
	entries int
	history []*codec.Transition // the latest last
	answer  func(node, instance string) probe.Result
	probes  map[string][]time.Time // by instance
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
	timedOut = probe.Result{Outcome: probe.Timeout, Output: "no answer within 2s"}
)

// runCluster runs a test in a cluster whose leader is n1. At first, all instances pass their checks.
func runCluster(t *testing.T, nodes int, test func(c *testCluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := &testCluster{T: t, nodes: map[string]*testNode{}, state: catalog.NewState(), probes: map[string][]time.Time{}}
		c.setAnswer(func(string, string) probe.Result { return passed })
		c.elect("n1")
		for n := range nodes {
			id := fmt.Sprintf("n%d", n+1)
			c.nodes[id] = &testNode{testCluster: c, id: id}
		}
		var running sync.WaitGroup
		for id, n := range c.nodes {
			n.checker = NewChecker(Config{Name: id, Cluster: n, Peers: n.peers, Prober: n})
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

func (c *testCluster) setAnswer(answer func(node, instance string) probe.Result) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.answer = answer
}

// setFirst changes the answer of the first n instances. The others pass.
func (c *testCluster) setFirst(n int, r probe.Result) {
	c.setAnswer(func(_, instance string) probe.Result {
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
func transition(c operation.Change, now time.Time) *codec.Transition {
	from, to := operation.ConditionOf(c.Old), operation.ConditionOf(c.New)
	if from == to {
		return nil
	}
	cause := &codec.Cause{}
	cause.Rule, cause.Check, cause.Cause = operation.Explain(c)
	i := c.Instance()
	return &codec.Transition{Service: i.Service, ID: i.ID, Time: now.UnixNano(), From: from, To: to, Cause: cause}
}

func tcpCheck() registry.Check {
	return registry.Check{
		Type: registry.CheckTCP, Interval: registry.Duration(checkInterval), Timeout: registry.Duration(2 * time.Second), Fall: 3,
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

func (c *testCluster) transitions() []*codec.Transition {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.history)
}

func (c *testCluster) transitionsOf(service, id string, _ uint64) (history []*codec.Transition) {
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

func (n *testNode) peers() (peers []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for id, other := range n.nodes {
		if id != n.id && (other.failedAt.IsZero() || time.Since(other.failedAt) < gossipDelay) {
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
	return map[string]func(context.Context, []byte) ([]byte, error){
		CallPing: other.checker.HandlePing, CallConfirm: other.checker.HandleConfirm, CallReport: other.evaluator.HandleReport,
	}[name](ctx, request)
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
		if !pause.For(ctx, 20*time.Millisecond) {
			return nil, ctx.Err()
		}
	}
}

func (n *testNode) Probe(ctx context.Context, t probe.Target) probe.Result {
	n.mu.Lock()
	answer := n.answer
	n.probes[t.Address] = append(n.probes[t.Address], time.Now())
	n.mu.Unlock()
	r := answer(n.id, t.Address)
	took := time.Millisecond
	if r.Outcome == probe.Timeout {
		took = time.Duration(t.Check.Timeout)
	}
	if !pause.For(ctx, took) {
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
	c.setAnswer(func(node, _ string) probe.Result {
		if node == isolated {
			return timedOut
		}
		return passed
	})
}

func TestIsolatedNodeTakesOutNothing(t *testing.T) {
	runCluster(t, 3, func(c *testCluster) {
		c.register(30, tcpCheck())
		c.isolate("n2")
		time.Sleep(3 * time.Minute)
		c.expectNoTransitions()
		if c.current().Service("payments").Preserved() > 0 {
			t.Error("instances that others can reach are preserved")
		}
		if !c.nodes["n2"].checker.Isolated() || c.nodes["n1"].checker.Isolated() {
			t.Error("not n2 considers itself isolated")
		}
		c.setFirst(0, passed)
		time.Sleep(time.Minute)
		for i := range c.current().Service("payments").Instances() {
			if i.Checks[0].Status != registry.Healthy {
				t.Errorf("%s is %s long after the failure: %s; want healthy", i.ID, i.Checks[0].Status, i.Checks[0].Output)
			}
		}
		if c.nodes["n2"].checker.Isolated() {
			t.Error("n2 still considers itself isolated")
		}
	})
}

func TestUnconfirmedTimeoutTakesOutNothing(t *testing.T) {
	runCluster(t, 3, func(c *testCluster) {
		c.register(30, tcpCheck())
		c.setAnswer(func(node, _ string) probe.Result {
			if node == "n2" {
				return timedOut
			}
			return probe.Result{Outcome: probe.Error, Output: "no free file descriptors"}
		})
		time.Sleep(3 * time.Minute)
		c.expectNoTransitions()
	})
}

func TestOneNodeThatReachesAnInstanceIsEnough(t *testing.T) {
	runCluster(t, 3, func(c *testCluster) {
		c.register(60, tcpCheck())
		c.setAnswer(func(node, _ string) probe.Result {
			if node == "n3" {
				return passed
			}
			return timedOut
		})
		time.Sleep(3 * time.Minute)
		c.expectNoTransitions()
		for i := range c.current().Service("payments").Instances() {
			check := i.Checks[0]
			if own := c.nodes["n3"].checker.assignment.isOwn(i.Service, i.ID); own != (check.Status == registry.Healthy) {
				t.Errorf("%s is %s: %s; want healthy only if n3 checks it", i.ID, check.Status, check.Output)
			}
			if check.Status == registry.Warning && !strings.HasPrefix(check.Output, "partly reachable: n3 can reach the instance, ") {
				t.Errorf("output %q; want that only n3 can reach the instance", check.Output)
			}
		}
	})
}

type proberFunc func(t probe.Target) probe.Result

func (f proberFunc) Probe(_ context.Context, t probe.Target) probe.Result { return f(t) }

func TestConfirmationKeepsNoConnection(t *testing.T) {
	var probed probe.Target
	c := NewChecker(Config{Cluster: &testNode{id: "n1"}, Prober: proberFunc(func(t probe.Target) probe.Result {
		probed = t
		return passed
	})})
	if _, err := c.HandleConfirm(t.Context(), []byte(`{"Address": "10.0.0.1"}`)); err != nil {
		t.Fatal(err)
	}
	if probed.Address != "10.0.0.1" || !probed.Close {
		t.Errorf("the probe was %+v; want one of 10.0.0.1 that closes its connection", probed)
	}
}

func TestNodeThatIsCutOffFromItsPeersTakesOutNothing(t *testing.T) {
	for _, result := range []probe.Result{timedOut, refused} {
		runCluster(t, 3, func(c *testCluster) {
			c.register(30, tcpCheck())
			setCutOff := func(cutOff bool) {
				c.mu.Lock()
				defer c.mu.Unlock()
				c.nodes["n3"].cutOff = cutOff
			}
			for range 10 { // Reports from the time of the failure must not arrive afterwards.
				setCutOff(true)
				c.setAnswer(func(node, _ string) probe.Result {
					if node == "n3" {
						return result
					}
					return passed
				})
				time.Sleep(40 * time.Second)
				if others := c.nodes["n1"].checker.assignment.others("payments", "i1"); len(others) != 1 {
					t.Errorf("n1 shares the checks with %s; want one node", others)
				}
				setCutOff(false)
				c.setFirst(0, passed)
				time.Sleep(20 * time.Second)
				if others := c.nodes["n1"].checker.assignment.others("payments", "i1"); len(others) != 2 {
					t.Errorf("n1 shares the checks with %s after the failure; want two nodes", others)
				}
			}
			c.expectNoTransitions()
		})
	}
}

func TestIsolatedNodeLearnsFromOthersWhichInstancesAreHealthy(t *testing.T) {
	runCluster(t, 3, func(c *testCluster) {
		c.register(60, tcpCheck())
		c.setFirst(12, refused)
		time.Sleep(3*checkInterval + 3*time.Second)
		c.expect(registry.Unhealthy, 12)
		c.isolate("n2")
		time.Sleep(time.Minute)
		c.expect(registry.Healthy, 60)

		for k := range 6 {
			c.add(fmt.Sprint("new", k), tcpCheck())
		}
		time.Sleep(10 * time.Second)
		c.expect(registry.Healthy, 66)
	})
}

func TestChecksOfFailedNodeMoveToOthers(t *testing.T) {
	runCluster(t, 3, func(c *testCluster) {
		c.register(90, tcpCheck())
		time.Sleep(checkInterval)
		failed := time.Now()
		c.nodes["n2"].stop()
		c.mu.Lock()
		c.nodes["n2"].failedAt = failed
		c.mu.Unlock()
		time.Sleep(checkInterval + 5*time.Second)
		c.mu.Lock()
		defer c.mu.Unlock()
		for id, times := range c.probes {
			if last := times[len(times)-1]; last.Before(failed) {
				t.Errorf("%s was last checked %s before the failure", id, failed.Sub(last))
			}
		}
	})
}

func TestKilledInstancesBecomeUnhealthySoon(t *testing.T) {
	runCluster(t, 3, func(c *testCluster) {
		c.register(50, tcpCheck())
		time.Sleep(3 * time.Second)
		c.setFirst(30, refused)
		time.Sleep(3*checkInterval + 3*time.Second)
		c.expect(registry.Unhealthy, 30)
		for _, transition := range c.transitions() {
			cause := transition.Cause
			if cause.Rule != operation.RuleCheckFailed || cause.Evidence != "connection refused" || len(cause.SeenBy) != 3 {
				t.Fatalf("%+v; want a refused connection, seen by 3 nodes", cause)
			}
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

func TestTimeoutsTakeOutAtMostAFifthPerMinute(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		runCluster(t, nodes, func(c *testCluster) {
			c.register(50, tcpCheck())
			c.setFirst(30, timedOut)
			time.Sleep(3*checkInterval + 15*time.Second)
			c.expect(registry.Unhealthy, 10)
			if preserved := c.current().Service("payments").Preserved(); preserved != 20 {
				t.Errorf("%d nodes: %d instances are preserved; want 20", nodes, preserved)
			}
			for _, leader := range []string{"n1", fmt.Sprintf("n%d", nodes), "n1"} { // New leaders must know what earlier ones did.
				c.elect(leader)
				time.Sleep(50 * time.Second)
			}
			c.expect(registry.Unhealthy, 10+8+6) // a fifth of those that were left, in each of three minutes
			var removed []int64
			for _, transition := range c.transitions() {
				if transition.Cause.Rule == operation.RuleCheckTimeout {
					removed = append(removed, transition.Time)
				}
			}
			for n := 10; n < len(removed); n++ {
				if d := time.Duration(removed[n] - removed[n-10]); d < time.Minute {
					t.Fatalf("%d nodes: 11 instances were taken out within %s; want at most 10 per minute", nodes, d)
				}
			}
			c.setFirst(0, passed)
			time.Sleep(time.Minute)
			c.expect(registry.Healthy, 50)
			if c.current().Service("payments").Preserved() != 0 {
				t.Error("instances that pass are preserved")
			}
		})
	}
}

func TestFlappingInstanceIsDamped(t *testing.T) {
	runCluster(t, 3, func(c *testCluster) {
		check := tcpCheck()
		check.Interval, check.Timeout, check.Fall = registry.Duration(time.Second), registry.Duration(time.Second), 1
		c.register(1, check)
		start := time.Now()
		c.setAnswer(func(string, string) probe.Result {
			if int(time.Since(start)/time.Second)%2 == 0 {
				return refused
			}
			return passed
		})
		entries := c.logEntries()
		for range 5 {
			time.Sleep(time.Minute)
			c.expect(registry.Unhealthy, 1)
		}
		if n := len(c.transitions()); n > 5 {
			t.Errorf("%d transitions; want at most 5", n)
		}
		if entries = c.logEntries() - entries; entries > 10 {
			t.Errorf("%d log entries; want at most 10", entries)
		}
		if output := c.instance("i000").Checks[0].Output; !strings.HasPrefix(output, "damped: ") {
			t.Errorf("output %q; want one that explains the damping", output)
		}
		c.setFirst(0, passed)
		time.Sleep(minHold - time.Second)
		c.expect(registry.Healthy, 0)
		time.Sleep(3 * time.Second)
		c.expect(registry.Healthy, 1)
	})
}

func TestReportsArriveAfterAnElection(t *testing.T) {
	runCluster(t, 3, func(c *testCluster) {
		check := tcpCheck()
		check.Fall, check.Interval = 1, registry.Duration(8*time.Second)
		c.register(50, check)
		c.elect("")
		c.setFirst(30, refused)
		time.Sleep(12*time.Second + 500*time.Millisecond) // The second run can be up to half an interval late.
		c.elect("n2")
		time.Sleep(200 * time.Millisecond)
		c.expect(registry.Unhealthy, 30)
	})
}

func TestImpossibleCheckExplainsItsUnknownStatus(t *testing.T) {
	runCluster(t, 3, func(c *testCluster) {
		c.setAnswer(func(string, string) probe.Result { return probe.Result{Outcome: probe.Error, Output: "forbidden"} })
		c.add("i0", tcpCheck())
		time.Sleep(time.Minute)
		if check := c.instance("i0").Checks[0]; check.Status != registry.Unknown || check.Output != "forbidden" || c.logEntries() != 2 {
			t.Errorf("%s, %q, after %d log entries; want unknown, forbidden and 2", check.Status, check.Output, c.logEntries())
		}
	})
}

func TestForbiddenCheckIsNoLongerUnhealthy(t *testing.T) {
	runCluster(t, 3, func(c *testCluster) {
		c.add("i0", tcpCheck())
		c.setAnswer(func(string, string) probe.Result { return probe.Result{Outcome: probe.Failed} })
		time.Sleep(time.Minute)
		if check := c.instance("i0").Checks[0]; check.Status != registry.Unhealthy {
			t.Fatalf("the check failed, but its status is %s", check.Status)
		}
		c.setAnswer(func(string, string) probe.Result {
			return probe.Result{Outcome: probe.Forbidden, Output: "forbidden"}
		})
		time.Sleep(time.Minute)
		if check := c.instance("i0").Checks[0]; check.Status != registry.Unknown || check.Output != "forbidden" {
			t.Errorf("%s, %q; want unknown and forbidden", check.Status, check.Output)
		}
	})
}

func TestOnlyTheInstancesOfAFailedNodeMove(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		nodes := rapid.SliceOfNDistinct(rapid.StringMatching(`[a-z0-9]{1,12}`), 2, 7, rapid.ID).Draw(t, "nodes")
		failed := rapid.SampledFrom(nodes).Draw(t, "failed")
		rest := slices.DeleteFunc(slices.Clone(nodes), func(id string) bool { return id == failed })
		before, after := newAssignment(rest[0]), newAssignment(rest[0])
		before.setPeers(nodes)
		after.setPeers(rest)
		for n := range 200 {
			id := fmt.Sprint(n)
			want := slices.DeleteFunc(before.ranked("payments", id), func(id string) bool { return id == failed })
			if got := after.ranked("payments", id); !slices.Equal(got, want) {
				t.Fatalf("%s: %s without %s, %s before", id, got, failed, want)
			}
		}
	})
}

func TestInstancesAreAssignedEvenly(t *testing.T) {
	a := newAssignment("01J9ZK")
	if !a.setPeers([]string{"01J9ZN", "01J9ZM"}) || a.setPeers([]string{"01J9ZM", "01J9ZN", "01J9ZK"}) {
		t.Error("a change of the peers is not noticed, or one that is none")
	}
	count := map[string]int{}
	for n := range 9000 {
		count[a.ranked("payments", fmt.Sprintf("10.0.%d.%d:8080", n/250, n%250))[0]]++
	}
	for id, n := range count {
		if n < 2700 || n > 3300 {
			t.Errorf("%s has %d of 9000 instances; want 2700 to 3300", id, n)
		}
	}
}

func TestOutputFollowsTheCurrentReason(t *testing.T) {
	notFound := probe.Result{Outcome: probe.Failed, Output: "404 Not Found"}
	for name, results := range map[string][2]probe.Result{
		"failed":    {refused, notFound},
		"refused":   {notFound, refused},
		"preserved": {timedOut, {Outcome: probe.Timeout, Output: "no route to host"}},
		"passed":    {passed, {Outcome: probe.Passed, Output: "204 No Content"}},
		"unknown":   {{Outcome: probe.Error, Output: "too many open files"}, {Outcome: probe.Forbidden, Output: "forbidden"}},
	} {
		t.Run(name, func(t *testing.T) {
			runCluster(t, 3, func(c *testCluster) {
				if results[0].Outcome.Ran() {
					c.register(5, tcpCheck())
				}
				for _, result := range results {
					c.setFirst(5, result)
					c.add(instanceID(0), tcpCheck())
					time.Sleep(45 * time.Second)
					for i := range c.current().Service("payments").Instances() {
						if got := i.Checks[0].Output; !strings.HasPrefix(got, result.Output) {
							c.Errorf("the output of %s is %q, want %q", i.ID, got, result.Output)
						}
					}
				}
			})
		})
	}
}

func TestChangingOutputMakesFewLogEntries(t *testing.T) {
	runCluster(t, 1, func(c *testCluster) {
		c.setAnswer(func(string, string) probe.Result {
			return probe.Result{Outcome: probe.Failed, Output: time.Now().String()}
		})
		c.add("a", registry.Check{Type: registry.CheckTCP, Interval: registry.Duration(time.Second)})
		time.Sleep(5 * time.Second)
		entries, index := c.logEntries(), c.instance("a").ModifyIndex
		time.Sleep(time.Minute)
		if n := c.logEntries() - entries; n != 3 || c.instance("a").ModifyIndex != index {
			c.Errorf("%d entries in a minute, modify_index %d after %d", n, c.instance("a").ModifyIndex, index)
		}
	})
}
