package consensus

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/concurrent"
)

const (
	// The log is limited to maxLogBytes. A small disk lowers the limit, but not below minLogBytes.
	// A large state raises the limit.
	maxLogBytes = 64 << 20
	minLogBytes = 8 << 20

	// smallWriteBytes is the size up to which a full log still takes a command, such as an ordinary
	// registration.
	smallWriteBytes = 4 << 10

	// The log is checked every logCheckInterval while it grows, and otherwise every
	// idleLogCheckInterval.
	logCheckInterval     = 100 * time.Millisecond
	idleLogCheckInterval = 2 * time.Second

	snapshotRetryInterval = 2 * time.Second
)

// logLimit returns the limit in bytes, and the index of the newest snapshot.
func (n *Node) logLimit() (bytes int64, snapshot uint64) {
	bytes = maxLogBytes
	if disk := n.config.Disk(); disk.Total > 0 {
		// The file of the log never shrinks, so it must not grow into the reserve.
		usable := int64(disk.Free) - int64(disk.Reserve)
		bytes = max(minLogBytes, min(bytes, usable/2))
	}

	// A snapshot is due after half of the limit. The limit is at least twice the size of a
	// snapshot, so that snapshots write no more bytes than the log does.
	snapshot, size := n.storage.NewestSnapshot()
	return max(bytes, 2*size), snapshot
}

// limitLog limits the log in bytes, until ctx ends. Raft limits it only in entries.
//
// Every node takes a snapshot when its log has grown by half of the limit, and deletes the oldest
// entries beyond the limit. So a follower that receives the newest snapshot has time to install it
// while the log grows by the other half. If the entries after the newest snapshot alone reach the
// limit, the leader refuses large writes. A node also takes a snapshot to replace a corrupted one.
func (n *Node) limitLog(ctx context.Context) {
	for ctx.Err() == nil {
		limit, snapshot := n.logLimit()
		if n.storage.TrimLog(limit) != nil {
			return // The storage has reported the error, and the process exits.
		}

		grownBy := n.storage.LogBytes(snapshot, n.config.Machine.Applied())
		due := grownBy >= limit/2 || n.storage.NeedsSnapshot()
		if due && n.await(ctx, n.raft.Snapshot()) != nil {
			concurrent.Sleep(ctx, snapshotRetryInterval) // Raft has logged the error.
		}

		select {
		case <-n.logGrown:
			concurrent.Sleep(ctx, logCheckInterval)
		case <-time.After(concurrent.AlignedDelay(idleLogCheckInterval)):
		case <-ctx.Done():
		}
	}
}

// checkLogSpace returns why the log has no room for a command of size bytes, or nil.
func (n *Node) checkLogSpace(size int) error {
	if size <= smallWriteBytes || !n.IsLeader() {
		return nil
	}
	limit, snapshot := n.logLimit()
	if n.storage.LogBytes(snapshot, math.MaxUint64) < limit {
		return nil
	}
	n.logRefusals.Add(1)
	return fmt.Errorf("%w (limit=log_bytes): the leader's Raft log has reached %d MiB; "+
		"writes larger than %d KiB are rejected until the next snapshot completes",
		fault.ErrOverloaded, limit>>20, smallWriteBytes>>10)
}

// LogBytes returns about how many bytes the entries in the Raft log have.
func (n *Node) LogBytes() int64 { return n.storage.LogBytes(0, math.MaxUint64) }
