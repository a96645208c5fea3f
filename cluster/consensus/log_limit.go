package consensus

import (
	"context"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/store/diskspace"
)

const (
	// The limit of the log is maxLogBytes, or down to minLogBytes on a small disk. A large state raises it.
	maxLogBytes = 64 << 20
	minLogBytes = 8 << 20

	// smallWriteBytes is the size up to which a full log still takes a command, such as an ordinary registration.
	smallWriteBytes = 4 << 10

	logCheckInterval      = 100 * time.Millisecond
	snapshotRetryInterval = 2 * time.Second
)

// sizedLog is a [Storage] that knows the bytes of its log. See [raftlog.Store] for the methods.
type sizedLog interface {
	LogBytes(after, upTo uint64) int64
	NewestSnapshot() (index uint64, bytes int64)
	NeedsSnapshot() bool
	TrimLog(keep int64) error
}

// logLimiter limits the log in bytes. Raft limits it only in entries.
//
// Every node takes a snapshot after half of the limit, and deletes the oldest entries beyond the limit. So a follower that
// receives the newest snapshot has the other half to install it. If the entries after the newest snapshot alone reach the
// limit, the leader refuses large writes. A node also takes a snapshot to replace a corrupted one.
type logLimiter struct {
	node    *Node
	log     sizedLog // nil in simulations, which have no limit
	disk    func() diskspace.Usage
	refused atomic.Uint64
}

// limit returns the limit in bytes, and the index of the newest snapshot.
func (l *logLimiter) limit() (bytes int64, snapshot uint64) {
	bytes = maxLogBytes
	if disk := l.disk(); disk.Total > 0 { // The file of the log never shrinks, so it must not grow into the reserve.
		bytes = max(minLogBytes, min(bytes, (int64(disk.Free)-int64(disk.Reserve))/2))
	}
	snapshot, size := l.log.NewestSnapshot()
	return max(bytes, 2*size), snapshot // Snapshots must not cost more writes than the log does.
}

func (l *logLimiter) limitLog(ctx context.Context) {
	for l.log != nil && concurrent.Sleep(ctx, logCheckInterval) {
		limit, snapshot := l.limit()
		if l.log.TrimLog(limit) != nil {
			return // The storage has reported the error, and the process exits.
		}
		due := l.log.LogBytes(snapshot, l.node.config.Machine.Applied()) >= limit/2 || l.log.NeedsSnapshot()
		if due && l.node.await(ctx, l.node.raft.Snapshot()) != nil {
			concurrent.Sleep(ctx, snapshotRetryInterval) // Raft has logged the error.
		}
	}
}

// guard returns a function for [batcher.send] that passes only the accepted commands to send. It refuses commands instead of
// delaying them, because small writes would wait behind them.
func (l *logLimiter) guard(send func(context.Context, []*proposal)) func(context.Context, []*proposal) {
	return func(ctx context.Context, batch []*proposal) {
		accepted := make([]*proposal, 0, len(batch))
		for _, p := range batch {
			if err := l.refusal(len(p.Data)); err != nil {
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

// refusal returns why the log has no room for a command of a size, or nil.
func (l *logLimiter) refusal(size int) error {
	if size <= smallWriteBytes || l.log == nil || !l.node.IsLeader() {
		return nil
	}
	limit, snapshot := l.limit()
	if l.log.LogBytes(snapshot, math.MaxUint64) < limit {
		return nil
	}
	l.refused.Add(1)
	return fmt.Errorf("%w: limit log_bytes: the Raft log of the leader has reached %d MiB; "+
		"writes of more than %d KiB are refused until its next snapshot is written", fault.ErrOverloaded, limit>>20, smallWriteBytes>>10)
}

// LogBytes returns about how many bytes the entries in the Raft log have.
func (l *logLimiter) LogBytes() int64 {
	if l.log == nil {
		return 0
	}
	return l.log.LogBytes(0, math.MaxUint64)
}
