package cluster

import (
	"cmp"
	"time"

	"github.com/hashicorp/raft"
)

// The timeouts of Raft, before the multiplier.
const (
	heartbeatTimeout = 500 * time.Millisecond
	electionTimeout  = 500 * time.Millisecond
	leaseTimeout     = 250 * time.Millisecond
)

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
	config.HeartbeatTimeout = heartbeatTimeout * time.Duration(c.RaftMultiplier)
	config.ElectionTimeout = electionTimeout * time.Duration(c.RaftMultiplier)
	config.LeaderLeaseTimeout = leaseTimeout * time.Duration(c.RaftMultiplier)
	config.SnapshotThreshold = cmp.Or(c.SnapshotThreshold, defaultSnapshotThreshold)
	config.TrailingLogs = cmp.Or(c.TrailingLogs, defaultTrailingLogs)
	if c.SnapshotThreshold > 0 {
		config.SnapshotInterval = time.Second // how often Raft checks the threshold
	}
	config.NoSnapshotRestoreOnStart = skipSnapshot
	config.NoLegacyTelemetry = true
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
	// Raft checks the heartbeats immediately when its timeout becomes shorter.
	config := r.ReloadableConfig()
	timeout := config.HeartbeatTimeout
	config.HeartbeatTimeout -= time.Millisecond
	if err := r.ReloadConfig(config); err != nil {
		return err
	}
	config.HeartbeatTimeout = timeout
	return r.ReloadConfig(config)
}
