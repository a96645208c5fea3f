package consensus

import (
	"cmp"
	"context"
	"io"
	"log/slog"
	"time"

	"github.com/hashicorp/raft"
	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/cluster/consensus/workaround"
	"github.com/musterhq/muster/store/diskclaim"
	"github.com/musterhq/muster/store/diskspace"
	"github.com/musterhq/muster/store/diskstall"
	"github.com/musterhq/muster/store/memlimit"
)

// Config is the configuration of a [Node]. Machine, Multiplier and Stalls are required.
type Config struct {
	Machine StateMachine

	// Multiplier is a factor for the timeouts of Raft, 1 to 20. A low value causes needless
	// elections if disks or the network are slow. A high value delays the detection of a failed
	// leader.
	Multiplier int

	// SnapshotThreshold is the number of log entries between two snapshots, and TrailingLogs the
	// number of entries that are kept before a snapshot. A follower that is further behind gets a
	// snapshot. Only tests need other values than the defaults.
	SnapshotThreshold, TrailingLogs uint64

	MemoryLimit memlimit.Node // of this node
	Tracer      trace.Tracer  // nil means no spans

	// Disk returns the space on the disk of the log. If the function is nil, the space is unknown.
	Disk func() diskspace.Usage

	// Stalls watches the disk writes of this node. While a write hangs, the node is not ready. If
	// the other nodes can continue without this one, [Node.Run] also reports a failure.
	Stalls *diskstall.Monitor

	// CheckCanLead returns why this node should currently not be the leader, for example because
	// its disk is full. It returns nil if the node can lead. A leader that can't lead transfers
	// leadership. Without the function, the node can always lead.
	CheckCanLead func() error

	// ReadIndexInterval is how often a node asks for a read index, to know the age of its state.
	// Default: 500 ms.
	ReadIndexInterval time.Duration

	// TuneRaft changes the configuration of Raft, in tests.
	TuneRaft func(*raft.Config)
}

func (c Config) withDefaults() Config {
	c.ReadIndexInterval = cmp.Or(c.ReadIndexInterval, defaultReadIndexInterval)
	if c.CheckCanLead == nil {
		c.CheckCanLead = func() error { return nil }
	}
	if c.Disk == nil {
		c.Disk = func() diskspace.Usage { return diskspace.Usage{} }
	}
	return c
}

// StateMachine applies the commands in the log. Raft calls the methods of [raft.BatchingFSM] on one
// goroutine. The other methods are called concurrently.
type StateMachine interface {
	raft.BatchingFSM
	CommandCodec

	// ReserveClaim says whether a command may use the reserve of a full disk, and how much of it.
	ReserveClaim(command []byte) diskclaim.Claim

	// Applied returns the index of the last entry that is visible to readers.
	Applied() uint64

	// LastApplied returns the index and the term of the last applied command, or zeros.
	LastApplied() (index, term uint64)

	// WaitForIndex returns when Applied is at least index, or ctx ends.
	WaitForIndex(ctx context.Context, index uint64) error
}

// Storage keeps the log, the term, the vote and the snapshots of Raft.
// Recover, StartRaft and Close are not called concurrently.
type Storage interface {
	// Recover reports whether the checkpoint of the state machine, which is at index applied,
	// includes the newest Raft snapshot. See [raftlog.Store.Recover].
	Recover(applied uint64) (fromCheckpoint bool, err error)

	// StartRaft starts Raft with the stored state.
	StartRaft(config *raft.Config, machine raft.BatchingFSM, transport raft.Transport) (*raft.Raft, error)

	// Log and Snapshots return the stores that Raft uses.
	Log() raft.LogStore
	Snapshots() raft.SnapshotStore

	// These methods limit the log in bytes. See [raftlog.Store] for their meaning.
	LogBytes(after, upTo uint64) int64
	NewestSnapshot() (index uint64, bytes int64)
	NeedsSnapshot() bool
	TrimLog(keep int64) error

	// Spool keeps a snapshot while it arrives; see [workaround.Config].
	Spool(snapshot io.Reader, size int64) (io.ReadCloser, error)

	// Sync writes to the disk without changing anything, to show that the disk works.
	Sync() error

	// TestWrite is like Sync, for size bytes. It may still run when the storage is closed.
	TestWrite(size int) error

	// Close is called after Raft has stopped.
	Close() error
}

// Raft keeps more entries than lie between two snapshots, because it costs more to send a follower
// a snapshot than to send it the entries.
const (
	defaultSnapshotThreshold = 8192
	defaultTrailingLogs      = 10240
)

// The memory limit decides how many entries Raft handles at once, within these bounds.
const (
	minEntriesPerBatch = 4
	maxEntriesPerBatch = 16
)

func (c Config) raftConfig(raftID string, skipSnapshot bool, log *slog.Logger) *raft.Config {
	config := raft.DefaultConfig()
	config.LocalID = raft.ServerID(raftID)
	config.HeartbeatTimeout = workaround.HeartbeatTimeout * time.Duration(c.Multiplier)
	config.ElectionTimeout = workaround.ElectionTimeout * time.Duration(c.Multiplier)
	config.LeaderLeaseTimeout = workaround.LeaderLeaseTimeout * time.Duration(c.Multiplier)
	config.CommitTimeout = commitTimeout
	config.SnapshotThreshold = cmp.Or(c.SnapshotThreshold, defaultSnapshotThreshold)
	config.TrailingLogs = cmp.Or(c.TrailingLogs, defaultTrailingLogs)
	if c.SnapshotThreshold > 0 {
		config.SnapshotInterval = time.Second // how often Raft checks the threshold
	}
	config.NoSnapshotRestoreOnStart = skipSnapshot
	config.NoLegacyTelemetry = true

	// Raft has a batch of entries in memory when it replays the log or sends it to a follower.
	// Each entry can have 1 MiB.
	batchMiB := c.MemoryLimit.LogBatch() >> 20
	config.MaxAppendEntries = min(max(batchMiB, minEntriesPerBatch), maxEntriesPerBatch)

	config.Logger = RaftLogger(log)
	if c.TuneRaft != nil {
		c.TuneRaft(config)
	}
	return config
}
