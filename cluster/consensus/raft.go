package consensus

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/cluster/consensus/workaround"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/store/raftlog"
)

// Storage keeps the log, the term, the vote and the snapshots of Raft. Recover, StartRaft and Close are not called concurrently.
// The log is limited in bytes if the storage is also a [sizedLog].
type Storage interface {
	// Recover decides whether a start uses the checkpoint of the state machine, which is at index applied, or the newest Raft
	// snapshot. See [raftlog.Store.Recover].
	Recover(applied uint64) (fromCheckpoint bool, err error)

	// StartRaft starts Raft with the stored state.
	StartRaft(config *raft.Config, machine raft.BatchingFSM, transport raft.Transport) (*raft.Raft, error)

	// Log and Snapshots return the stores that Raft uses.
	Log() raft.LogStore
	Snapshots() raft.SnapshotStore

	// Spool keeps a snapshot while it arrives; see [workaround.Config].
	Spool(snapshot io.Reader, size int64) (io.ReadCloser, error)

	// Sync writes to the disk without changing anything, to show that the disk works.
	Sync() error

	// Close is called after Raft has stopped.
	Close() error
}

// openStorage opens the files of Raft in the data directory, unless the configuration has another storage.
func (m *Member) openStorage() (Storage, error) {
	c := m.config
	if c.Storage != nil {
		return c.Storage, nil
	}
	disk, err := raftlog.Open(raftlog.Config{
		DataDir: c.DataDir, RaftID: m.RaftID(), New: m.identity.isNew, OnFailure: m.fail, Stalls: c.Stalls,
		Logger: c.Log, RaftLogger: raftLogger(c.Log.With("part", "raft")),
	})
	if err != nil {
		return nil, err
	}
	return disk, nil
}

// raftNode is Raft on this node, with its storage and transport.
type raftNode struct {
	*raft.Raft // nil before start

	id         string
	multiplier int // [Config.RaftMultiplier]
	storage    Storage
	transport  *workaround.Transport
	started    chan struct{} // closed when Raft is set
	stopped    chan struct{}
	stopping   atomic.Bool
	stopErr    error
}

// start starts Raft. It sends to leading whether this node became or ceased to be the leader.
// The function locate returns a server of the configuration with its current address.
func (r *raftNode) start(c Config, port *peer.Port, locate func(Server) Server, machine StateMachine, leading chan<- bool) error {
	r.transport = workaround.NewTransport(workaround.Config{
		Stream: port.RaftLayer(func(a raft.ServerAddress) peer.Address { return locate(parseServer(string(a))).receiver() }),
		Spool:  r.storage.Spool, Logger: raftLogger(c.Log.With("part", "raft")),
	})
	if err := workaround.DeleteReplacedLog(r.storage.Log(), r.storage.Snapshots()); err != nil {
		return err
	}
	skipSnapshot, err := r.storage.Recover(machine.Applied())
	if err != nil {
		return err
	}
	wrapped := workaround.NewMachine(machine, r.storage.Log(), r.storage.Snapshots())
	if r.Raft, err = r.storage.StartRaft(c.raftConfig(r.id, skipSnapshot, leading), wrapped, r.transport); err != nil {
		return err
	}
	r.transport.Start(r.Raft)
	close(r.started)
	return nil
}

func (r *raftNode) isLeader() bool { return r.State() == raft.Leader }

// servers returns the servers of the latest configuration, committed or not.
func (r *raftNode) servers() []raft.Server {
	return r.GetConfiguration().Configuration().Servers // neither blocks nor fails
}

func (r *raftNode) voters() []raft.Server {
	return slices.DeleteFunc(slices.Clone(r.servers()), func(s raft.Server) bool { return s.Suffrage != raft.Voter })
}

// others returns all servers except this node.
func (r *raftNode) others() []raft.Server {
	return slices.DeleteFunc(slices.Clone(r.servers()), func(s raft.Server) bool { return string(s.ID) == r.id })
}

// await returns the result of a Raft future, or the error of ctx. After a shutdown, raft v1.8.0 leaves some futures without a
// result: those of entries that it has passed to the goroutine of the state machine, which ends before it applies them.
func (r *raftNode) await(ctx context.Context, future raft.Future) error {
	result := make(chan error, 1)
	go func() { result <- future.Error() }() // may stay until the process exits
	var gaveUp error
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		gaveUp = ctx.Err()
	case <-r.stopped:
		gaveUp = raft.ErrRaftShutdown
	}
	// Raft may have refused the entry already. Give the goroutine time to say so, or the outcome would be unknown.
	select {
	case err := <-result:
		return err
	case <-time.After(5 * time.Millisecond):
		return gaveUp
	}
}

// stop stops Raft and closes the peer port. Further calls wait for the first one, and return its result.
// It closes the peer port before it waits for Raft, because Raft waits for the responses of other nodes.
func (r *raftNode) stop(port *peer.Port) error {
	if r.stopping.Swap(true) {
		<-r.stopped
		return r.stopErr
	}
	defer close(r.stopped)
	var stopped raft.Future
	if r.Raft != nil {
		stopped = r.Shutdown()
	}
	if r.transport != nil {
		r.stopErr = r.transport.Close()
		defer r.transport.Wait()
	}
	port.Close()
	if stopped != nil {
		r.stopErr = errors.Join(r.stopErr, stopped.Error())
	}
	return r.stopErr
}

// More entries are kept than lie between two snapshots, because a snapshot for a follower costs more than entries.
const (
	defaultSnapshotThreshold = 8192
	defaultTrailingLogs      = 10240
)

// scaled multiplies a timeout by [Config.RaftMultiplier].
func (r *raftNode) scaled(timeout time.Duration) time.Duration {
	return timeout * time.Duration(r.multiplier)
}

func (c Config) raftConfig(raftID string, skipSnapshot bool, leadership chan<- bool) *raft.Config {
	config := raft.DefaultConfig()
	config.LocalID = raft.ServerID(raftID)
	config.HeartbeatTimeout = workaround.HeartbeatTimeout * time.Duration(c.RaftMultiplier)
	config.ElectionTimeout = workaround.ElectionTimeout * time.Duration(c.RaftMultiplier)
	config.LeaderLeaseTimeout = workaround.LeaderLeaseTimeout * time.Duration(c.RaftMultiplier)
	config.SnapshotThreshold = cmp.Or(c.SnapshotThreshold, defaultSnapshotThreshold)
	config.TrailingLogs = cmp.Or(c.TrailingLogs, defaultTrailingLogs)
	if c.SnapshotThreshold > 0 {
		config.SnapshotInterval = time.Second // how often Raft checks the threshold
	}
	config.NoSnapshotRestoreOnStart = skipSnapshot
	config.NoLegacyTelemetry = true
	// Raft has this many entries in memory when it replays the log or sends it to a follower, and each can have 1 MiB.
	config.MaxAppendEntries = min(max(c.MemoryLimit.LogBatch()>>20, 4), 16)
	config.NotifyCh = leadership
	config.Logger = raftLogger(c.Log.With("part", "raft"))
	if c.TuneRaft != nil {
		c.TuneRaft(config)
	}
	return config
}

// electOnlyVoter starts an election if this node is the only voter. Otherwise it would first wait up to a second for the
// heartbeats of a leader that can't exist.
func (r *raftNode) electOnlyVoter() error {
	voters := r.voters()
	if len(voters) != 1 || voters[0].ID != raft.ServerID(r.id) {
		return nil
	}
	// Raft checks the heartbeats immediately when its timeout becomes shorter. It must not be shorter than the leader's lease.
	config := r.ReloadableConfig()
	longer := config
	longer.HeartbeatTimeout += time.Millisecond
	longer.ElectionTimeout += time.Millisecond
	return errors.Join(r.ReloadConfig(longer), r.ReloadConfig(config))
}
