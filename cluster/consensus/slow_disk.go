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

	// slowSync is the limit for the average write, before the multiplier. A vote needs two within the election timeout.
	slowSync = workaround.ElectionTimeout / 2
)

// MeasureDisk returns how long the disk takes to store a write. It returns 0 if the disk is full, because after a
// failed write the process exits.
func (n *Node) MeasureDisk(ctx context.Context) (time.Duration, error) {
	if n.config.Disk().Low {
		return 0, nil
	}
	start := time.Now()
	err := n.stallGuard.Sync(ctx)
	return time.Since(start), err
}

// probeDisk keeps a moving average of the time of a write, until ctx ends.
// So neither one slow write nor one fast write decides.
func (n *Node) probeDisk(ctx context.Context) {
	limit, average := n.Scaled(slowSync), time.Duration(0)
	for pause := diskProbeInterval; concurrent.Sleep(ctx, pause); {
		// The storage must not be closed during the write. After an error, the disk hangs or the process exits.
		took, _ := n.MeasureDisk(context.WithoutCancel(ctx))
		average += (min(took, 2*limit) - average) / 4
		n.slowDisk.Store(average > limit)
		if pause = diskProbeInterval; max(took, average) > limit/2 {
			pause = time.Second
		}
	}
}
