package node

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/trace"
	"golang.org/x/sync/singleflight"

	"github.com/musterhq/muster/cluster/rpc"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/health/lease"
	"github.com/musterhq/muster/internal/ratelog"
	"github.com/musterhq/muster/node/calls"
	"github.com/musterhq/muster/node/drain"
	"github.com/musterhq/muster/node/filtercache"
	"github.com/musterhq/muster/node/incident"
	"github.com/musterhq/muster/node/rollout"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/memlimit"
)

// Config has the parts of a [Node].
type Config struct {
	Name       string // of the node
	Version    string // of the binary
	Datacenter string // "" means dc1

	Machine *fsm.Machine
	Log     Log
	Peers   Peers
	Admin   Admin

	// Access makes the node secure. Nil means that every caller may do everything.
	Access *Access

	// Observer is notified of all changes of the state. It may be nil.
	Observer fsm.Observer

	// CheckRefusal returns why this node will never run a health check of an instance, or nil. It
	// may be nil.
	CheckRefusal func(context.Context, *registry.Instance, registry.Check) error

	// SaveUpload keeps a copy of an uploaded snapshot until the copy is closed; see [Node.Restore].
	SaveUpload func(upload io.Reader) (io.ReadSeekCloser, error)

	// Memory is the memory limit of the node. The state and the clients each get a quota.
	Memory memlimit.Node

	// MaxConnections limits the connections of clients, in addition to Memory.
	// 0 means no further limit.
	MaxConnections int

	// AllowStaleStart allows local reads right after the start, before the node has received the
	// writes that it missed.
	AllowStaleStart bool

	Tracer trace.Tracer // nil means no spans
	Logger *slog.Logger
}

// Node serves the callers of one node. All methods are safe for concurrent use. Errors that
// [api.ErrorCode] knows are meant for the caller. A front end logs other errors, and does not show
// them.
//
// Each method with a [Caller] checks the caller's permissions. Such a method may return
// [api.ErrUnauthorized] and [api.ErrForbidden] besides the errors that its comment names.
type Node struct {
	config  Config
	machine *fsm.Machine
	log     Log
	peers   Peers

	leases      *lease.Manager
	heartbeats  *lease.Forwarder
	watchers    *drain.Watchers
	drainer     *drain.Drainer
	callMonitor *calls.Monitor
	incidents   *incident.Detector
	rollouts    *rollout.Controller
	limits      *limits
	filters     filtercache.Cache[string, *registry.Filter] // by expression

	memberCache  atomic.Pointer[memberList]
	acknowledged atomic.Pointer[ownWrite] // the write with the highest index; nil before the first

	revocations   *revocations
	catchUps      singleflight.Group // see [Node.catchUp]
	refusalLog    *slog.Logger
	privilegedLog *slog.Logger // has its own rate limit, so that a flood of refusals can't hide its lines

	restoring sync.Mutex // held while this node restores a snapshot

	shutdown      context.Context // ends at [Node.BeginShutdown]
	beginShutdown context.CancelFunc
}

// New returns a node. Call it before the log applies entries and before other nodes can call this
// one.
func New(c Config) *Node {
	n := &Node{config: c, machine: c.Machine, log: c.Log, peers: c.Peers}
	n.shutdown, n.beginShutdown = context.WithCancel(context.Background())
	n.limits = newLimits(n)
	c.Machine.SetCapacity(c.Memory.State())

	lessor := lease.NewLessor(c.Name, c.Machine.RecentlyRestored)
	cluster := leaseCluster{Log: c.Log, Peers: c.Peers, node: n}
	n.leases = lease.NewManager(cluster, lessor, n.Decide, n.state, c.Logger)
	n.heartbeats = lease.NewForwarder(cluster, c.Name)
	n.leases.HandleCalls(c.Peers)

	n.watchers = drain.NewWatchers(time.Now())
	n.drainer = drain.New(c.Peers, n.watchers, c.Machine.WaitForIndex)
	n.drainer.HandleCalls(c.Peers)

	n.callMonitor = calls.NewMonitor(c.Peers)
	n.callMonitor.HandleCalls(c.Peers)

	n.incidents = incident.NewDetector(incident.Config{
		Machine:    c.Machine,
		HasLeader:  n.HasLeader,
		LeaderTerm: n.LeaderTerm,
		Propose:    c.Log.ProposeAsLeader,
		Calls:      n.callMonitor,
		Logger:     c.Logger,
	})

	n.rollouts = rollout.NewController(rollout.Config{
		State:      n.state,
		LeaderTerm: n.LeaderTerm,
		Propose:    c.Log.ProposeAsLeader,
		Calls:      n.callMonitor,
		Logger:     c.Logger,
	})
	n.rollouts.HandleCalls(c.Peers)

	n.handleRelayedCalls()
	n.revocations = &revocations{machine: c.Machine, valid: map[string]tokenValidity{}}
	n.refusalLog = ratelog.New(c.Logger)
	n.privilegedLog = ratelog.New(c.Logger)

	for _, o := range []fsm.Observer{lessor, n.revocations, n.rollouts, c.Observer} {
		if o != nil {
			o.Replaced(n.state())
			c.Machine.Observe(o)
		}
	}
	return n
}

// Run forwards heartbeats. While this node is the leader, it expires leases, runs rollouts, records
// incidents and aborts restores that have stalled. It returns when ctx has ended.
func (n *Node) Run(ctx context.Context) {
	var running sync.WaitGroup
	running.Go(func() { n.leases.Run(ctx) })
	running.Go(func() { n.rollouts.Run(ctx) })
	running.Go(func() { n.incidents.Run(ctx) })
	running.Go(func() { n.heartbeats.Run(ctx) })
	running.Go(func() { n.heartbeats.ReportCrowds(ctx, n.limits.connections.Crowded) })
	running.Go(func() { n.machine.AbortStalledRestores(ctx, n.log.ProposeAsLeader, n.config.Logger) })
	running.Go(func() { n.machine.SettleRestores(ctx, n.log.ProposeAsLeader) })
	running.Wait()
}

// Name returns the name of the node.
func (n *Node) Name() string { return n.config.Name }

// Datacenter returns the data center of this node.
func (n *Node) Datacenter() string { return cmp.Or(n.config.Datacenter, "dc1") }

// HasLeader reports whether this node receives new writes.
func (n *Node) HasLeader() bool { return n.log.FollowError() == nil }

// ClusterID returns the ID of the cluster, or "" if the node has not joined one.
func (n *Node) ClusterID() string { return n.peers.ClusterID() }

// LeaderURL returns the base URL of the leader's API, or "" if it is unknown.
func (n *Node) LeaderURL() string { return n.peers.LeaderURL() }

// Applied returns the index of the last log entry that this node has applied.
func (n *Node) Applied() uint64 { return n.machine.Applied() }

func (n *Node) state() *catalog.State { return n.machine.Catalog().State() }

func invalid(field, format string, args ...any) error {
	return &registry.InvalidError{Field: field, Reason: fmt.Sprintf(format, args...)}
}

// Log is the replicated log as one node sees it. It applies committed entries to the node's state
// machine. All methods must be safe for concurrent use.
type Log interface {
	// Propose commits a valid command through the leader. After an error the command was not
	// applied, unless [fault.IsUnknown] reports true.
	Propose(ctx context.Context, command fsm.Command) (fsm.Result, error)

	// ProposeAsLeader is like Propose, but returns [fault.ErrNotLeader] if this node is not the
	// leader.
	ProposeAsLeader(ctx context.Context, command fsm.Command) (fsm.Result, error)

	// ReadIndex returns an index that includes every write that was acknowledged before the call.
	// A quorum has confirmed the index.
	ReadIndex(ctx context.Context) (uint64, error)

	// LeaderIndex is like ReadIndex without the quorum.
	// A leader that does not know yet that it was replaced can return an old index.
	LeaderIndex(ctx context.Context) (uint64, error)

	// MaxCommitIndex returns an index that no committed entry had exceeded when the call began.
	// A quorum has confirmed the index.
	MaxCommitIndex(ctx context.Context) (uint64, error)

	// Age returns how old the state may be. The age is unknown until the node has caught up after
	// its start.
	Age() (age time.Duration, known bool)

	// FollowError returns nil if this node receives new writes. Otherwise the error gives the
	// reason. The error is a [fault.ErrNotReady] if other nodes do receive new writes.
	FollowError() error

	// Diverged returns a [fault.ErrNotReady] if this node has applied a write that its leader
	// lacks.
	Diverged() error

	// MajorityCanCall asks the voters to call this node, and reports whether a majority has done
	// so.
	MajorityCanCall(ctx context.Context) bool

	// HasResigned reports whether this node has given up its leadership in a term, because it could
	// not do its work.
	HasResigned(term uint64) bool

	// VoteError returns a [fault.ErrNotReady] if this node is meant to vote, and its promotion is
	// not committed.
	VoteError() error

	// SupportedCommands returns the highest command version that all nodes support.
	SupportedCommands() int

	// Term returns the newest term that this node knows.
	Term() uint64

	// ReadyTerm returns the term in which this node is the leader and has applied all entries of
	// earlier terms, or 0.
	ReadyTerm() uint64

	// Elected receives a value when ReadyTerm has changed to a new term.
	// Only one goroutine may read the channel.
	Elected() <-chan struct{}
}

// Peers names the nodes of the cluster and carries the calls between them that are not in the log,
// such as heartbeats. All methods must be safe for concurrent use.
type Peers interface {
	// ClusterID returns the ID of the cluster, or "" if this node has not joined one.
	ClusterID() string

	// RaftID returns the Raft ID of this node, and Voters returns the Raft IDs of all voters.
	RaftID() string
	Voters() []string

	// NodeNames maps the Raft ID of each node, including this one, to a name that no other node in
	// the map has.
	NodeNames() map[string]string

	// IsUnreachable reports whether a node has not responded for a while.
	IsUnreachable(raftID string) bool

	// Silence returns for how long this node has tried in vain to reach a node, and has had no call
	// from it either.
	Silence(raftID string) time.Duration

	// LeaderURL returns the base URL of the leader's API, or "" if it is unknown.
	LeaderURL() string

	// FormedCluster reports whether this process has run since the cluster was formed.
	FormedCluster() bool

	// Removed returns an error if this node was removed from the cluster.
	Removed() error

	rpc.Server
	rpc.Caller

	// CallLeaderIdempotent calls a handler of the leader.
	// It tries again until the leader has responded, so the handler may run more than once.
	CallLeaderIdempotent(ctx context.Context, name string, request []byte) ([]byte, error)
}
