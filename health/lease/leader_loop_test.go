package lease

import (
	"context"
	"errors"
	"log/slog"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// testCluster is a cluster in memory, without Raft: the test elects the leaders, and operations are committed
// immediately unless the log is blocked.
type testCluster struct {
	t     *testing.T
	nodes map[string]*testNode

	mu      sync.Mutex
	state   *catalog.State
	term    uint64
	leader  string
	blocked chan struct{} // closed when the log works again; nil if it works
	rejects int           // number of proposals that the log rejects
}

// testNode implements [Cluster].
type testNode struct {
	*testCluster
	id        string
	lessor    *Lessor
	manager   *Manager
	forwarder *Forwarder
	elected   chan struct{}

	cutOff       chan struct{} // closed when the node can be reached again; nil if it can
	confirmErr   error         // the result of ReadIndex
	whileConfirm func()        // runs during ReadIndex

	firewalled   atomic.Bool
	resignedTerm atomic.Uint64
}

// testWithCluster runs a test with the nodes n1, n2 and n3. The leader of term 1 is n1.
func testWithCluster(t *testing.T, test func(t *testing.T, c *testCluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := &testCluster{t: t, nodes: map[string]*testNode{}, state: catalog.NewState()}
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		never := func() bool { return false }
		for _, id := range []string{"n1", "n2", "n3"} {
			n := &testNode{testCluster: c, id: id, elected: make(chan struct{}, 1), lessor: NewLessor(id, never)}
			n.manager = NewManager(n, n.lessor, n.propose, c.currentState, slog.New(slog.DiscardHandler))
			n.forwarder = NewForwarder(n, id)
			c.nodes[id] = n
			running.Go(func() { n.manager.Run(ctx) })
			running.Go(func() { n.forwarder.Run(ctx) })
		}
		c.elect("n1")
		test(t, c)
		cancel()
		running.Wait()
	})
}

// elect makes a node the leader and waits until it has noticed.
func (c *testCluster) elect(id string) {
	c.setLeader(id)
	time.Sleep(2 * Tick)
}

// setLeader makes a node the leader of a new term, or leaves the cluster without a leader if id is empty.
func (c *testCluster) setLeader(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.leader = id
	if id != "" {
		c.term++
		concurrent.Notify(c.nodes[id].elected)
	}
}

func (c *testCluster) blockLog() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.blocked = make(chan struct{})
}

func (c *testCluster) unblockLog() {
	c.mu.Lock()
	close(c.blocked)
	c.blocked = nil
	c.mu.Unlock()
	synctest.Wait()
}

func (c *testCluster) apply(ops ...operation.Operation) ([]operation.Result, error) {
	for _, op := range ops {
		if err := op.Validate(); err != nil {
			return nil, err
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	txn := c.state.Txn()
	results, err := txn.Apply(c.state.Index()+1, ops...)
	if err != nil {
		return nil, err
	}
	c.state = txn.Commit()
	for _, n := range c.nodes {
		n.lessor.Applied(txn.ChangesFrom(0))
	}
	return results, nil
}

// register registers an instance of the service web, with a lease unless the TTL is 0.
func (c *testCluster) register(id string, ttl, deregisterAfter time.Duration) {
	c.t.Helper()
	i := registry.Instance{Service: "web", ID: id, Address: "10.0.0.1", Port: 80}
	if ttl > 0 {
		i.Lease = &registry.Lease{TTL: registry.Duration(ttl), DeregisterAfter: registry.Duration(deregisterAfter)}
	}
	if _, err := c.apply(operation.Register{Instance: i.Normalize()}); err != nil {
		c.t.Fatal(err)
	}
}

func (c *testCluster) currentState() *catalog.State {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.state
}

func (c *testCluster) instance(id string) *registry.Instance {
	c.t.Helper()
	i, err := c.currentState().Instance("web", id)
	if err != nil {
		c.t.Fatal(err)
	}
	return i
}

func (c *testCluster) wantExpired(id string, want bool) {
	c.t.Helper()
	if i := c.instance(id); i.Expired != want {
		c.t.Errorf("%s: expired is %t, want %t", id, i.Expired, want)
	}
}

// heartbeatsFor returns heartbeats for instances of the service web.
func heartbeatsFor(ids ...string) (all []api.Heartbeat) {
	for _, id := range ids {
		all = append(all, api.Heartbeat{Service: "web", ID: id})
	}
	return all
}

// renew sends heartbeats through a node and expects that all are acknowledged.
func (c *testCluster) renew(node string, ids ...string) {
	c.t.Helper()
	r, err := c.nodes[node].forwarder.Send(c.t.Context(), heartbeatsFor(ids...))
	if err != nil || r.Renewed != len(ids) {
		c.t.Fatalf("renewed %d of %d: %v", r.Renewed, len(ids), err)
	}
}

func (n *testNode) RaftID() string   { return n.id }
func (n *testNode) Voters() []string { return []string{"n1", "n2", "n3"} }

func (n *testNode) MajorityCanCall(context.Context) bool { return !n.firewalled.Load() }
func (n *testNode) HasResigned(term uint64) bool         { return n.resignedTerm.Load() == term }

func (n *testNode) Elected() <-chan struct{} { return n.elected }

func (n *testNode) ReadyTerm() uint64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.leader != n.id {
		return 0
	}
	return n.term
}

func (n *testNode) Term() uint64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.term
}

func (n *testNode) ReadIndex(context.Context) (uint64, error) {
	if n.whileConfirm != nil {
		n.whileConfirm()
	}
	return n.currentState().Index(), n.confirmErr
}

// propose commits operations. If the log is blocked, they are committed later, even if ctx ends before.
func (n *testNode) propose(ctx context.Context, term uint64, ops []operation.Operation) ([]operation.Result, error) {
	n.mu.Lock()
	blocked, current, reject := n.blocked, n.term, n.rejects > 0
	if reject {
		n.rejects--
	}
	n.mu.Unlock()
	if term != current {
		return nil, fault.ErrNotLeader
	}
	if reject {
		return nil, fault.ErrDiskFull
	}
	if blocked == nil {
		return n.apply(ops...)
	}
	done := make(chan struct{})
	var results []operation.Result
	var err error
	go func() {
		<-blocked
		results, err = n.apply(ops...)
		close(done)
	}()
	select {
	case <-done:
		return results, err
	case <-ctx.Done():
		return nil, fault.Unknown(fault.ErrTimeout)
	}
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
			return nil, fault.ErrTimeout
		}
	}
}

func (n *testNode) Call(ctx context.Context, id, name string, request []byte) ([]byte, error) {
	to, err := n.reach(ctx, id)
	if err != nil {
		return nil, err
	}
	handlers := testutil.Handlers{}
	to.manager.HandleCalls(handlers)
	return handlers[name](ctx, request)
}

// reach waits until both nodes can be reached.
func (n *testNode) reach(ctx context.Context, id string) (*testNode, error) {
	to := n.nodes[id]
	for _, end := range []*testNode{n, to} {
		n.mu.Lock()
		cutOff := end.cutOff
		n.mu.Unlock()
		if cutOff == nil {
			continue
		}
		select {
		case <-cutOff:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return to, nil
}

func (n *testNode) disconnect() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cutOff = make(chan struct{})
}

func (n *testNode) reconnect() {
	n.mu.Lock()
	defer n.mu.Unlock()
	close(n.cutOff)
	n.cutOff = nil
}

func TestExpiryWithUnknownOutcomeStaysPending(t *testing.T) {
	testWithCluster(t, func(t *testing.T, c *testCluster) {
		c.register("a", time.Second, 0)
		c.blockLog()
		time.Sleep(time.Second + proposalTimeout + 200*time.Millisecond)
		if r, err := c.nodes["n2"].forwarder.Send(t.Context(), heartbeatsFor("a")); err == nil {
			t.Errorf("a heartbeat was acknowledged although the lease may have expired: %+v", r)
		}
		c.unblockLog()
		c.renew("n2", "a")
		c.wantExpired("a", false)
	})
}

func TestRejectedExpiriesDoNotKeepTheLeaderBusy(t *testing.T) {
	testWithCluster(t, func(t *testing.T, c *testCluster) {
		var ops []operation.Operation
		for n := range 100 * maxOperations {
			i := registry.Instance{Service: "web", ID: strconv.Itoa(n), Address: "10.0.0.1", Port: 80,
				Lease: &registry.Lease{TTL: registry.Duration(time.Second)}}
			ops = append(ops, operation.Register{Instance: i.Normalize()})
		}
		if _, err := c.apply(ops...); err != nil {
			t.Fatal(err)
		}
		c.mu.Lock()
		c.rejects = 5000 // Not more, so that this test ends if it fails.
		c.mu.Unlock()
		time.Sleep(1500 * time.Millisecond)
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.rejects == 0 {
			t.Error("the leader retries rejected proposals without a pause")
		}
	})
}

func TestLeasesOfOneInstanceExpireTogetherAndBlockNoOther(t *testing.T) {
	testWithCluster(t, func(t *testing.T, c *testCluster) {
		second := registry.Duration(time.Second)
		i := registry.Instance{Service: "web", ID: "a", Address: "10.0.0.1", Port: 81,
			Lease: &registry.Lease{TTL: second}}
		for _, name := range []string{"database", "queue"} {
			i.Checks = append(i.Checks, registry.Check{Name: name, Type: registry.CheckTTL, TTL: second})
		}
		if _, err := c.apply(operation.Register{Instance: i.Normalize()}); err != nil {
			t.Fatal(err)
		}
		c.register("b", 2*time.Second, 0)
		time.Sleep(2*time.Second + 3*Tick)
		c.wantExpired("a", true)
		c.wantExpired("b", true)
		for _, check := range c.instance("a").Checks {
			if check.Reason != registry.ReasonTTLExpired {
				t.Errorf("the check %s is %s, want it expired", check.Name, check.Status)
			}
		}
	})
}

// A leader without leases does not tick.
func TestFirstLeaseExpiresOnTime(t *testing.T) {
	testWithCluster(t, func(_ *testing.T, c *testCluster) {
		time.Sleep(time.Minute + concurrent.AlignedDelay(idleTick) + 2*Tick)
		c.register("a", time.Second, 0)
		time.Sleep(time.Second - Tick)
		c.wantExpired("a", false)
		time.Sleep(3 * Tick)
		c.wantExpired("a", true)
	})
}

func TestExpiredInstanceIsDeregistered(t *testing.T) {
	testWithCluster(t, func(t *testing.T, c *testCluster) {
		c.register("a", time.Second, 5*time.Second)
		time.Sleep(5 * time.Second)
		c.wantExpired("a", true)
		time.Sleep(2 * time.Second)
		r, err := c.nodes["n3"].forwarder.Send(t.Context(), heartbeatsFor("a"))
		if n := c.nodes["n1"].manager.Stats().Deregistered; err != nil || len(r.Missing) != 1 || n != 1 {
			t.Errorf("%+v, %d deregistered: %v; want 1 missing and 1 deregistered", r, n, err)
		}
	})
}

func TestHeartbeatsThroughAnyNodeRenewWithoutTheLog(t *testing.T) {
	testWithCluster(t, func(t *testing.T, c *testCluster) {
		const ttl = 2 * time.Second
		c.register("a", ttl, 0)
		before := c.currentState().Index()
		for n := range 20 {
			time.Sleep(ttl / 3)
			c.renew([]string{"n1", "n2", "n3"}[n%3], "a")
		}
		if after := c.currentState().Index(); after != before {
			t.Errorf("heartbeats changed the index from %d to %d", before, after)
		}
		time.Sleep(ttl - batchDelay)
		c.wantExpired("a", false)
		time.Sleep(batchDelay + 2*Tick)
		c.wantExpired("a", true)
		if n := c.nodes["n1"].manager.Stats().Expired; n != 1 {
			t.Errorf("%d leases expired, want 1", n)
		}
	})
}

func TestHeartbeatRevivesExpiredLease(t *testing.T) {
	testWithCluster(t, func(t *testing.T, c *testCluster) {
		c.register("a", time.Second, 0)
		time.Sleep(2 * time.Second)
		start := time.Now()
		c.renew("n2", "a", "a") // Two clients may send heartbeats for the same instance.
		if i := c.instance("a"); i.Expired || i.Status != registry.Healthy {
			t.Errorf("the heartbeat was acknowledged, but the instance is %s", i.Status)
		}
		if took := time.Since(start); took > 200*time.Millisecond {
			t.Errorf("it took %s; want at most 200ms", took)
		}
		if n := c.nodes["n1"].manager.Stats().Revived; n != 1 {
			t.Errorf("%d leases were revived, want 1", n)
		}
	})
}

func TestNoAcknowledgementWhileExpiryIsPending(t *testing.T) {
	testWithCluster(t, func(t *testing.T, c *testCluster) {
		c.register("a", time.Second, 0)
		c.register("b", time.Minute, 0)
		c.blockLog()
		time.Sleep(1200 * time.Millisecond)
		var waiting sync.WaitGroup
		acknowledged := false
		waiting.Go(func() {
			r, err := c.nodes["n2"].forwarder.Send(t.Context(), heartbeatsFor("a"))
			acknowledged = err == nil && r.Renewed == 1
		})
		start := time.Now()
		c.renew("n2", "b")
		if took := time.Since(start); took > 2*batchDelay {
			t.Errorf("the heartbeat of another instance took %s; want at most %s", took, 2*batchDelay)
		}
		time.Sleep(time.Second)
		if acknowledged {
			t.Fatal("a heartbeat was acknowledged although the lease may have expired")
		}
		c.unblockLog()
		waiting.Wait()
		if !acknowledged {
			t.Error("the heartbeat was not acknowledged after the expiry was committed")
		}
		c.wantExpired("a", false)
	})
}

func TestNoAcknowledgementWithoutConfirmedLeader(t *testing.T) {
	testWithCluster(t, func(t *testing.T, c *testCluster) {
		c.register("a", time.Minute, 0)
		c.nodes["n1"].confirmErr = fault.ErrNoLeader
		if _, err := c.nodes["n2"].forwarder.Send(t.Context(), heartbeatsFor("a")); !errors.Is(err, fault.ErrNoLeader) {
			t.Errorf("the error is %v; want ErrNoLeader", err)
		}
	})
}

// The next leader is elected after the previous one has renewed the lease, and before a quorum has confirmed it.
func TestHeartbeatIsSentToTheNextLeader(t *testing.T) {
	testWithCluster(t, func(t *testing.T, c *testCluster) {
		c.register("a", 2*time.Second, 0)
		var once sync.Once
		c.nodes["n1"].whileConfirm = func() { once.Do(func() { c.elect("n3") }) }
		time.Sleep(1900 * time.Millisecond)
		c.renew("n2", "a")
		if _, pinged := c.nodes["n3"].manager.forwarders["n2"]; !pinged {
			t.Error("the next leader did not get the heartbeat")
		}
		time.Sleep(1900 * time.Millisecond)
		c.wantExpired("a", false)
	})
}
