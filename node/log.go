package node

import (
	"context"
	"io"
	"time"

	"github.com/musterhq/muster/fsm"
)

// Log is the replicated log as one node sees it. It applies committed entries to the node's state machine. All methods must be
// safe for concurrent use.
type Log interface {
	// Propose commits a valid operation through the leader. After an error the operation was not applied, unless
	// [fault.IsUnknown] reports true.
	Propose(ctx context.Context, op fsm.Operation) (fsm.Result, error)

	// ProposeAsLeader is like Propose, but returns [fault.ErrNotLeader] if this node is not the leader.
	ProposeAsLeader(ctx context.Context, op fsm.Operation) (fsm.Result, error)

	// ReadIndex returns an index that includes every write that was acknowledged before the call. A quorum has confirmed it.
	ReadIndex(ctx context.Context) (uint64, error)

	// MaxCommitIndex returns an index that no committed entry had exceeded when the call began. A quorum has confirmed it.
	MaxCommitIndex(ctx context.Context) (uint64, error)

	// Age returns how old the state may be. The age is unknown until the node has caught up after its start.
	Age() (age time.Duration, known bool)

	// FollowError returns nil if this node receives new writes. Otherwise the error says what prevents it. It is a
	// [fault.ErrNotReady] if other nodes receive new writes.
	FollowError() error

	// Term returns the newest term that this node knows.
	Term() uint64

	// ReadyTerm returns the term in which this node is the leader and has applied all entries of earlier terms, or 0.
	ReadyTerm() uint64
}

// Peers names the nodes of the cluster and carries the calls between them that are not in the log, such as heartbeats. All
// methods must be safe for concurrent use.
type Peers interface {
	// ClusterID returns the ID of the cluster, or "" if this node has not joined one.
	ClusterID() string

	// RaftID returns the ID of this node, and Voters those of all voters.
	RaftID() string
	Voters() []string

	// NodeNames returns different names for all nodes by Raft ID, this one included.
	NodeNames() map[string]string

	// LeaderURL returns the base URL of the leader's API, or "" if it is unknown.
	LeaderURL() string

	// FormedCluster reports whether this process has run since the cluster was formed.
	FormedCluster() bool

	// Removed returns an error if this node was removed from the cluster.
	Removed() error

	// Handle sets the handler of a call, and HandleStream that of a call with a long answer.
	Handle(name string, h func(ctx context.Context, request []byte) ([]byte, error))
	HandleStream(name string, h func(ctx context.Context, request []byte, answer io.Writer) error)

	// Call and Stream call a handler of another node.
	Call(ctx context.Context, raftID, name string, request []byte) ([]byte, error)
	Stream(ctx context.Context, raftID, name string, request []byte) (io.ReadCloser, error)

	// CallLeaderIdempotent calls a handler of the leader. It may call the handler more than once.
	CallLeaderIdempotent(ctx context.Context, name string, request []byte) ([]byte, error)
}
