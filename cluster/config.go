package cluster

import (
	"cmp"
	"context"
	"log/slog"
	"net/netip"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/raft"
	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/memlimit"
	"github.com/musterhq/muster/store/diskspace"
	"github.com/musterhq/muster/store/diskstall"
)

// Config is the configuration of a [Member]. The caller validates it, because only the caller can name the flag to correct.
type Config struct {
	DataDir string // the identity, the log, the vote and the snapshots; used by one process at a time

	PeerAddr, GossipAddr           string // to listen on, host:port; port 0 takes a free port
	AdvertisePeer, AdvertiseGossip string // told to the other nodes; default: the address that the node listens on
	AdvertiseHTTP                  string // host:port of this node's API

	Name       string // must be unique among the live nodes
	Zone       string
	Datacenter string
	Version    string
	Meta       map[string]string // small: gossip carries 512 bytes for each node, names and addresses included

	Join            []string // gossip addresses of other nodes; a new node joins only a cluster that responds there
	BootstrapExpect int      // form a new cluster when this many voters have met; 0 only joins
	NonVoter        bool     // join as a read replica, which never gets a vote

	// BootstrapDelay is how long a node listens for members of an existing cluster after its start, before it takes part in
	// forming a new one. It may be such a member that has lost its disk. RaftMultiplier multiplies it. Zero is only for a
	// process that knows all nodes.
	BootstrapDelay time.Duration

	// Rejoin is for a node that has lost its files. Until it is a member, it may join only this cluster and never forms one.
	Rejoin Rejoin

	// DeadAfter is how long a node must be unreachable by Raft and by gossip before it loses its vote, as long as three voters
	// remain. It gets the vote back when it returns. Default: 1 hour.
	DeadAfter time.Duration

	// RaftMultiplier is a factor for the timeouts of Raft, 1 to 20. A low value causes needless elections if disks or the
	// network are slow. A high value delays the detection of a failed leader.
	RaftMultiplier int

	// SnapshotThreshold is the number of log entries between two snapshots, and TrailingLogs the number of entries that are
	// kept before a snapshot. A follower that is further behind gets a snapshot. Only tests need other values than the
	// defaults.
	SnapshotThreshold, TrailingLogs uint64

	MemoryLimit memlimit.Node // of this node

	// Events keeps the events of the cluster. Nil keeps none.
	Events EventLog

	// Run describes this process, for the events.
	Run Run

	// Disk returns the space on the disk of the data directory, for [Member.Nodes] and the limit of the log. Nil means unknown.
	Disk func() diskspace.Usage

	// Stalls watches the writes of this node. While one hangs, the node is not ready. It fails if the other nodes can continue
	// without it. Default: a monitor for the files of this package.
	Stalls *diskstall.Monitor

	// StateHash returns the hash of the newest state, for [Member.Nodes]. Nil means that it is unknown.
	StateHash func() StateHash

	CommandVersion int // the highest version of commands that Machine supports

	// CheckCanLead returns why this node should currently not be the leader, for example because its disk is full. It returns nil
	// if the node can lead. A leader that can't lead transfers leadership. Without the function, the node can always lead.
	CheckCanLead func() error

	// GossipTransport replaces UDP and TCP on GossipAddr, in simulations.
	GossipTransport memberlist.Transport

	// Storage replaces the files of Raft in DataDir, in simulations. The identity is stored in DataDir in any case.
	Storage Storage

	// TLS has the certificates for connections between nodes, and the keys for gossip. Nil means no encryption.
	TLS *auth.NodeDir

	Network peer.Network
	Machine StateMachine
	Log     *slog.Logger
	Tracer  trace.Tracer // nil means no spans

	// ReadIndexInterval is how often a node asks for a read index, to know the age of its state. Default: 200 ms.
	ReadIndexInterval time.Duration

	// TuneRaft changes the configuration of Raft, in tests.
	TuneRaft func(*raft.Config)

	addressSettling time.Duration                                           // tests replace defaultAddressSettling
	resolve         func(context.Context, string) ([]netip.AddrPort, error) // tests replace [Resolve]
}

// Rejoin names the cluster that a node belonged to before it lost its files. The zero value names none.
type Rejoin struct {
	ClusterID string
	Gossip    []string // addresses of its nodes, in addition to Config.Join
}

// StateMachine applies the commands in the log. Raft calls the methods of [raft.BatchingFSM] on one goroutine. The other
// methods are called concurrently.
type StateMachine interface {
	raft.BatchingFSM
	CommandCodec

	// Applied returns the index of the last entry that is visible to readers.
	Applied() uint64

	// WaitForIndex returns when Applied is at least index, or ctx ends.
	WaitForIndex(ctx context.Context, index uint64) error
}

func (c Config) withDefaults() Config {
	c.DeadAfter = cmp.Or(c.DeadAfter, defaultDeadAfter)
	c.ReadIndexInterval = cmp.Or(c.ReadIndexInterval, defaultReadIndexInterval)
	c.BootstrapDelay *= time.Duration(c.RaftMultiplier)
	c.addressSettling = cmp.Or(c.addressSettling, defaultAddressSettling)
	if c.resolve == nil {
		c.resolve = Resolve
	}
	if c.Stalls == nil {
		c.Stalls = diskstall.NewMonitor(c.RaftMultiplier, c.Log)
	}
	if c.CheckCanLead == nil {
		c.CheckCanLead = func() error { return nil }
	}
	if c.Disk == nil {
		c.Disk = func() diskspace.Usage { return diskspace.Usage{} }
	}
	return c
}
