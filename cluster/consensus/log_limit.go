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
	// The limit of the log is maxLogBytes, or down to minLogBytes on a small disk. A large state raises it.
	maxLogBytes = 64 << 20
	minLogBytes = 8 << 20

	// smallWriteBytes is the size up to which a full log still takes a command, such as an ordinary registration.
	smallWriteBytes = 4 << 10

	// The log is checked every logCheckInterval while it grows, and otherwise every idleLogCheckInterval.
	logCheckInterval     = 100 * time.Millisecond
	idleLogCheckInterval = 2 * time.Second

	snapshotRetryInterval = 2 * time.Second
)

// logLimit returns the limit in bytes, and the index of the newest snapshot.
func (n *Node) logLimit() (bytes int64, snapshot uint64) {
	bytes = maxLogBytes
	if disk := n.config.Disk(); disk.Total > 0 { // The file of the log never shrinks, so it must not grow into the reserve.
		bytes = max(minLogBytes, min(bytes, (int64(disk.Free)-int64(disk.Reserve))/2))
	}
	snapshot, size := n.storage.NewestSnapshot()
	return max(bytes, 2*size), snapshot // Snapshots must not cost more writes than the log does.
}

// limitLog limits the log in bytes, until ctx ends. Raft limits it only in entries.
//
// Every node takes a snapshot after half of the limit, and deletes the oldest entries beyond the limit. So a follower
// that receives the newest snapshot has the other half to install it. If the entries after the newest snapshot alone
// reach the limit, the leader refuses large writes. A node also takes a snapshot to replace a corrupted one.
func (n *Node) limitLog(ctx context.Context) {
	for concurrent.Sleep(ctx, logCheckInterval) {
		limit, snapshot := n.logLimit()
		if n.storage.TrimLog(limit) != nil {
			return // The storage has reported the error, and the process exits.
		}
		due := n.storage.LogBytes(snapshot, n.config.Machine.Applied()) >= limit/2 || n.storage.NeedsSnapshot()
		if due && n.await(ctx, n.raft.Snapshot()) != nil {
			concurrent.Sleep(ctx, snapshotRetryInterval) // Raft has logged the error.
		}
		select {
		case <-n.logGrown:
		case <-time.After(idleLogCheckInterval):
		case <-ctx.Done():
		}
	}
}

// withinLogLimit returns a function for [batcher.send] that passes only the accepted commands to send. It refuses
// commands instead of delaying them, because small writes would wait behind them.
func (n *Node) withinLogLimit(send func(context.Context, []*proposal)) func(context.Context, []*proposal) {
	return func(ctx context.Context, batch []*proposal) {
		accepted := make([]*proposal, 0, len(batch))
		for _, p := range batch {
			if err := n.checkLogSpace(len(p.Data)); err != nil {
				p.finish(nil, err)
			} else {
				accepted = append(accepted, p)
			}
		}
		if len(accepted) > 0 {
			send(ctx, accepted)
		}
	}
}

// checkLogSpace returns why the log has no room for a command of a size, or nil.
func (n *Node) checkLogSpace(size int) error {
	if size <= smallWriteBytes || !n.IsLeader() {
		return nil
	}
	limit, snapshot := n.logLimit()
	if n.storage.LogBytes(snapshot, math.MaxUint64) < limit {
		return nil
	}
	n.logRefusals.Add(1)
	return fmt.Errorf("%w: limit log_bytes: the Raft log of the leader has reached %d MiB; "+
		"writes of more than %d KiB are refused until its next snapshot is written", fault.ErrOverloaded, limit>>20, smallWriteBytes>>10)
}

// LogBytes returns about how many bytes the entries in the Raft log have.
func (n *Node) LogBytes() int64 { return n.storage.LogBytes(0, math.MaxUint64) }
