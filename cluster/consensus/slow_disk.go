package consensus

import (
	"context"
	"time"

	"github.com/musterhq/muster/cluster/consensus/workaround"
	"github.com/musterhq/muster/internal/concurrent"
)

const (
	// diskProbeInterval is how often a node syncs its disk.
	// Otherwise an idle node would not notice that the disk is slow or hangs.
	diskProbeInterval = 30 * time.Second

	// fastDiskProbeInterval replaces diskProbeInterval while the writes take more than half of the
	// limit.
	fastDiskProbeInterval = time.Second

	// slowSync is the limit for the average time of a write, before the multiplier. A vote needs
	// two writes within the election timeout.
	slowSync = workaround.ElectionTimeout / 2
)

// MeasureDisk returns how long the disk takes to store a write. If the disk is full, it writes
// nothing and returns 0, because a failed write would make the process exit.
func (n *Node) MeasureDisk(ctx context.Context) (time.Duration, error) {
	if n.config.Disk().Low {
		return 0, nil
	}
	start := time.Now()
	err := n.stallGuard.Sync(ctx)
	return time.Since(start), err
}

// probeDisk measures the disk until ctx ends. It judges the disk by a moving average, so that a
// single slow or fast write does not decide whether the disk counts as slow.
func (n *Node) probeDisk(ctx context.Context) {
	limit := n.Scaled(slowSync)
	var average time.Duration
	pause := diskProbeInterval
	for concurrent.Sleep(ctx, pause) {
		// Wait for the write even if ctx ends, because the storage must not be closed during a
		// write. An error needs no handling here: it means that the disk hangs, or that the process
		// is about to exit.
		took, _ := n.MeasureDisk(context.WithoutCancel(ctx))
		average += (min(took, 2*limit) - average) / 4
		n.slowDisk.Store(average > limit)

		pause = diskProbeInterval
		mayBeSlow := max(took, average) > limit/2
		if mayBeSlow {
			pause = fastDiskProbeInterval
		}
	}
}
