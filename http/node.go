package http

import (
	"context"
	"io"
	"time"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/node/drain"
	"github.com/musterhq/muster/store/catalog"
)

// Node is the node that a [Server] serves. All methods must be safe for concurrent use. Errors of packages registry and
// fault have documented status codes. Other errors are logged, and clients get an internal error.
type Node interface {
	// State returns the latest state that this node has applied. It is never nil.
	State() *catalog.State

	// WaitForIndex waits until the state has reached an index, or until ctx ends.
	WaitForIndex(ctx context.Context, index uint64) error

	// Subscribe and SubscribeAll notify about changes of services in the state.
	Subscribe(services ...string) *catalog.Subscription
	SubscribeAll() *catalog.Subscription

	// History returns the known status transitions of an instance up to an index, the latest first.
	History(service, id string, upTo uint64) []*codec.Transition

	// Transitions returns transitions of all instances, also of deregistered ones.
	Transitions(q fsm.TransitionQuery) fsm.TransitionList

	// Submit commits a write through the leader. After an error the write was not applied, unless fault.IsUnknown reports
	// true. If the state refused the write, Outcome.Index is the index at which that happened.
	Submit(ctx context.Context, w fsm.Write) (fsm.Result, error)

	// Heartbeat renews leases through the leader. After an error some may have been renewed. Repeating it is harmless.
	Heartbeat(ctx context.Context, heartbeats []api.Heartbeat) (api.HeartbeatResponse, error)

	// Freshness returns how old the state may be. Ready is false until the node has caught up after its start. Before that,
	// the state may be much older.
	Freshness() (age time.Duration, ready bool)

	// Following returns nil if this node receives new writes. Otherwise the error says what prevents it. It is a
	// [fault.ErrNotReady] if other nodes receive new writes.
	Following() error

	// Healthy returns an error if the state is known to be corrupted. The node answers no reads then.
	Healthy() error

	// ReadIndex returns an index that includes every write that was acknowledged before the call. A quorum has confirmed it.
	ReadIndex(ctx context.Context) (uint64, error)

	// MaxCommitIndex returns an index that no committed entry had exceeded when the call began. A quorum has confirmed it.
	MaxCommitIndex(ctx context.Context) (uint64, error)

	// Watchers returns the acknowledging watches of this node.
	Watchers() *drain.Watchers

	// Drain waits until all acknowledging watches of a service on all nodes have acknowledged an index. The result names
	// those that have not done so within the timeout.
	Drain(ctx context.Context, service string, index uint64, timeout time.Duration) api.DrainResult

	// Backup returns the latest applied state as a snapshot.
	Backup() (fsm.Backup, error)

	// Restore replaces the state of the cluster with a snapshot, after it has checked all of it. This may take long. The
	// history names the client that requested it.
	Restore(ctx context.Context, by codec.Client, snapshot io.Reader) (fsm.Result, error)

	// InitCluster forms a new cluster of the nodes that wait for one. Without force, it refuses if they have heard of another
	// cluster.
	InitCluster(ctx context.Context, force bool) (api.InitClusterResponse, error)

	// Transfer transfers leadership to the node with a name or Raft id, or to any node if to is empty. It returns the name
	// of the new leader.
	Transfer(ctx context.Context, to string) (leader string, err error)

	// Remove removes a node from the cluster. Without force, it refuses if the cluster would lose its quorum.
	Remove(ctx context.Context, by codec.Client, node string, force bool) (api.RemoveNodeResponse, error)

	// ID returns the name of the node.
	ID() string

	// ClusterID returns the id of the cluster, or "" if the node has not joined one yet.
	ClusterID() string

	// LeaderHTTP returns the base URL of the leader, or "" if it is unknown.
	LeaderHTTP() string

	// Ready returns nil if the node knows a leader and has caught up. Otherwise the error says what is missing.
	Ready() error

	// Cluster describes all nodes, which may require requests to them.
	Cluster(ctx context.Context) (api.Cluster, error)

	// ClusterEvents returns what happened to the cluster, the newest first.
	ClusterEvents() []api.ClusterEvent

	// Self describes this node without a request to others.
	Self() api.Self

	// Diagnose measures the disk of this node and contacts the other nodes. It may take some seconds.
	Diagnose(ctx context.Context) api.Diagnosis
}
