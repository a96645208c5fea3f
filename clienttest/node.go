package clienttest

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/health/lease"
	"github.com/musterhq/muster/http"
	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/internal/operation"
	"github.com/musterhq/muster/node/drain"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/catalog"
)

// The only node of the cluster and its only term.
const (
	nodeID        = "clienttest"
	term   uint64 = 1
)

var errUnsupported = fmt.Errorf("%w by clienttest", errors.ErrUnsupported)

// node has the state machine, the leases and the drains of a real node. Instead of a Raft log, it has a lock: a write is
// committed when the machine has applied it.
type node struct {
	*fsm.Machine
	url        string
	clusterID  string
	leases     *lease.Manager
	heartbeats *lease.Forwarder
	watchers   *drain.Watchers
	drainer    *drain.Drainer

	writing sync.Mutex
}

var (
	_ http.Node     = (*node)(nil)
	_ lease.Cluster = (*node)(nil)
	_ drain.Cluster = (*node)(nil)
)

func newNode(url string) *node {
	n := &node{url: url, clusterID: rand.Text(), watchers: drain.NewWatchers(time.Now())}
	n.Machine = fsm.NewMachine(store.NewState(), n.ClusterID)
	lessor := lease.NewLessor(nodeID)
	n.Observe(lessor)
	n.leases = lease.NewManager(n, lessor, n.decide, n.State, slog.New(slog.DiscardHandler))
	n.heartbeats = lease.NewForwarder(n, nodeID)
	n.drainer = drain.New(n, func() map[string]string { return map[string]string{nodeID: nodeID} }, n.watchers, n.WaitForIndex)
	return n
}

// run manages the leases until ctx ends.
func (n *node) run(ctx context.Context) {
	var running sync.WaitGroup
	running.Go(func() { n.leases.Run(ctx) })
	running.Go(func() { n.heartbeats.Run(ctx) })
	running.Wait()
}

func (n *node) write(w fsm.Write) (fsm.Result, error) {
	n.writing.Lock()
	defer n.writing.Unlock()
	entry := &raft.Log{
		Index: n.Applied() + 1, Term: term, Type: raft.LogCommand,
		Data: n.EncodeEntry(w.MinVersion(), nodeID, [][]byte{w.Command()}),
	}
	switch result := n.Apply(entry).([]any)[0].(type) {
	case fsm.Result:
		return result, nil
	case error:
		return fsm.Result{Index: entry.Index}, result
	default:
		return fsm.Result{}, fmt.Errorf("clienttest: unexpected result %T", result)
	}
}

func (n *node) decide(_ context.Context, term uint64, ops []operation.Operation) ([]operation.Result, error) {
	outcome, err := n.write(fsm.Write{Term: term, Operations: ops})
	return outcome.Results, err
}

// The following methods implement [http.Node], together with those of the machine.

func (n *node) State() *catalog.State { return n.Catalog().State() }

func (n *node) Subscribe(services ...string) *catalog.Subscription {
	return n.Catalog().Subscribe(services...)
}

func (n *node) SubscribeAll() *catalog.Subscription { return n.Catalog().SubscribeAll() }

func (n *node) Submit(_ context.Context, w fsm.Write) (fsm.Result, error) { return n.write(w) }

func (n *node) Heartbeat(ctx context.Context, heartbeats []api.Heartbeat) (api.HeartbeatResponse, error) {
	return n.heartbeats.Send(ctx, heartbeats)
}

func (n *node) Drain(ctx context.Context, service string, index uint64, timeout time.Duration) api.DrainResult {
	return n.drainer.Drain(ctx, service, index, timeout)
}

func (n *node) Watchers() *drain.Watchers                      { return n.watchers }
func (n *node) Freshness() (time.Duration, bool)               { return 0, true }
func (n *node) Following() error                               { return nil }
func (n *node) Ready() error                                   { return nil }
func (n *node) ReadIndex(context.Context) (uint64, error)      { return n.Applied(), nil }
func (n *node) MaxCommitIndex(context.Context) (uint64, error) { return n.Applied(), nil }
func (n *node) ID() string                                     { return nodeID }
func (n *node) ClusterID() string                              { return n.clusterID }
func (n *node) LeaderHTTP() string                             { return n.url }
func (n *node) ClusterEvents() []api.ClusterEvent              { return nil }

func (n *node) Diagnose(context.Context) api.Diagnosis { return api.Diagnosis{} }

func (n *node) Self() api.Self {
	return api.Self{
		ID: nodeID, RaftID: nodeID, ClusterID: n.ClusterID(), State: "leader", AppliedIndex: n.Applied(), Time: time.Now(),
	}
}

func (n *node) Cluster(context.Context) (api.Cluster, error) {
	self := api.Node{
		ID: nodeID, RaftID: nodeID, HTTP: n.url, Role: "voter", State: "leader", Health: api.NodeHealthy, AppliedIndex: n.Applied(),
	}
	return api.Cluster{
		ID: n.ClusterID(), Leader: nodeID, Term: term, CommitIndex: n.Applied(), Writes: api.Writes{Available: true}, Nodes: []api.Node{self},
	}, nil
}

func (n *node) Restore(context.Context, codec.Client, io.Reader) (fsm.Result, error) {
	return fsm.Result{}, errUnsupported
}

func (n *node) InitCluster(context.Context, bool) (api.InitClusterResponse, error) {
	return api.InitClusterResponse{}, errUnsupported
}

func (n *node) Transfer(context.Context, string) (string, error) { return "", errUnsupported }

func (n *node) Remove(context.Context, codec.Client, string, bool) (api.RemoveNodeResponse, error) {
	return api.RemoveNodeResponse{}, errUnsupported
}

// The following methods implement [lease.Cluster] and [drain.Cluster]. There is no other node to call.

func (n *node) RaftID() string      { return nodeID }
func (n *node) Voters() []string    { return []string{nodeID} }
func (n *node) Term() uint64        { return term }
func (n *node) ReadyTerm() uint64   { return term }
func (n *node) FormedCluster() bool { return true }

func (n *node) CallLeaderIdempotent(ctx context.Context, _ string, request []byte) ([]byte, error) {
	return n.leases.HandleRenew(ctx, request) // the only such call
}

func (n *node) Call(context.Context, string, string, []byte) ([]byte, error) {
	return nil, errUnsupported
}

func (n *node) Stream(context.Context, string, string, []byte) (io.ReadCloser, error) {
	return nil, errUnsupported
}
