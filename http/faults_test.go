package http

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/node/memlog"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// testNode is the only member of a log in memory. It stands between the node and the log, to add faults and to record
// calls. Tests set its fields before a request.
type testNode struct {
	*memlog.Member
	mu sync.Mutex // protects keys, and the fields that set changes

	clusterID, leader string
	age               time.Duration // of the state
	catchingUp        bool

	cutOff      error                       // returned by FollowError
	submitErr   error                       // of writes and heartbeats
	submit      func(context.Context) error // runs before each write
	readIndex   uint64                      // returned by ReadIndex if it is larger than the applied index
	commitIndex func() (uint64, error)      // replaces MaxCommitIndex
	clusterErr  error                       // of ReadIndex and of changes to the membership

	events          []api.ClusterEvent
	membershipCalls []string
	keys            []string // idempotency keys of all writes
}

func newTestNode(t testing.TB, options ...func(*node.Config)) *testNode {
	n := &testNode{clusterID: "01CLUSTER", leader: "http://n1.example:7300", age: 7 * time.Millisecond}
	log := memlog.New(n.clusterID)
	t.Cleanup(log.Close)
	log.Join("n1", n.leader, append(options, func(c *node.Config) {
		n.Member = c.Log.(*memlog.Member)
		c.Log, c.Peers, c.Admin = n, n, n
	})...)
	return n
}

func (n *testNode) ClusterID() string     { return n.clusterID }
func (n *testNode) LeaderURL() string     { return n.leader }
func (n *testNode) State() *catalog.State { return n.Machine.Catalog().State() }

// set changes fields during a request. This works for age, catchingUp and cutOff.
func (n *testNode) set(change func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	change()
}

func (n *testNode) FollowError() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cutOff
}

func (n *testNode) Age() (time.Duration, bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.age, !n.catchingUp
}

func (n *testNode) ReadIndex(context.Context) (uint64, error) {
	return max(n.readIndex, n.State().Index()), n.clusterErr
}

func (n *testNode) MaxCommitIndex(ctx context.Context) (uint64, error) {
	if n.commitIndex != nil {
		return n.commitIndex()
	}
	return n.ReadIndex(ctx)
}

func (n *testNode) Propose(ctx context.Context, op fsm.Command) (fsm.Result, error) {
	if n.submitErr != nil {
		return fsm.Result{}, n.submitErr
	}
	if n.submit != nil {
		if err := n.submit(ctx); err != nil {
			return fsm.Result{}, err
		}
	}
	if w, ok := op.(fsm.Write); ok {
		n.set(func() { n.keys = append(n.keys, w.Key) })
	}
	return n.Member.Propose(ctx, op)
}

// ProposeAsLeader lets no lease expire, so that only the test changes the state.
func (n *testNode) ProposeAsLeader(context.Context, fsm.Command) (fsm.Result, error) {
	return fsm.Result{}, fault.ErrDiskFull
}

func (n *testNode) CallLeaderIdempotent(ctx context.Context, name string, request []byte) ([]byte, error) {
	if n.submitErr != nil {
		return nil, n.submitErr
	}
	return n.Member.CallLeaderIdempotent(ctx, name, request)
}

func (n *testNode) InitCluster(_ context.Context, force bool) (api.InitClusterResponse, error) {
	n.membershipCalls = append(n.membershipCalls, fmt.Sprintf("init, force %t", force))
	return api.InitClusterResponse{ID: "01CLUSTER", Voters: []string{"n1", "n2"}}, n.clusterErr
}

func (n *testNode) TransferLeadership(_ context.Context, to string) (string, error) {
	n.membershipCalls = append(n.membershipCalls, fmt.Sprintf("transfer %q", to))
	return "n1", n.clusterErr
}

func (n *testNode) RemoveNode(_ context.Context, name string, force bool, _ string) (api.RemoveNodeResponse, error) {
	n.membershipCalls = append(n.membershipCalls, fmt.Sprintf("remove %q, force %t", name, force))
	return api.RemoveNodeResponse{ID: name, RaftID: "R-" + name}, n.clusterErr
}

// apply commits operations, without validation and in spite of the faults.
func (n *testNode) apply(ops ...operation.Operation) (fsm.Result, error) {
	return n.Member.Propose(context.Background(), fsm.Write{Operations: ops})
}

// advance commits entries that change nothing, up to an index.
func (n *testNode) advance(index uint64) {
	for range index - n.State().Index() {
		_, _ = n.apply(operation.Deregister{Service: "missing", ID: "missing"})
	}
}

// replaceState publishes a state at an index, without the history before it.
func (n *testNode) replaceState(index uint64, instances ...registry.Instance) {
	txn := catalog.NewState().Txn()
	var services []string
	for _, i := range instances {
		txn.Restore(&i)
		services = append(services, i.Service)
	}
	txn.FinishRestore(index)
	n.Machine.Catalog().Publish(txn.Commit(), services)
}

func (n *testNode) Events() []api.ClusterEvent { return n.events }
