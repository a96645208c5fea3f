package doctor

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/dustin/go-humanize"
)

const (
	maxClockDifference = time.Second
	slowSync           = 100 * time.Millisecond // causes a warning
	maxSync            = 500 * time.Millisecond // causes a failure

	// A disk is nearly full if its free space is less than nearlyFullReserves times the reserve of
	// the node.
	nearlyFullReserves = 2
)

// checkClocks compares the clock of each node with the median of all nodes. An even number of nodes
// has two medians. This machine's clock only chooses between those two: the closer one is used.
func (s *survey) checkClocks() (f findings) {
	nodes := s.responding()
	slices.SortFunc(nodes, func(a, b *node) int { return cmp.Compare(a.clockOffset, b.clockOffset) })
	median := nodes[len(nodes)/2]
	if lower := nodes[(len(nodes)-1)/2]; lower.clockOffset.Abs() < median.clockOffset.Abs() {
		median = lower
	}

	for _, n := range nodes {
		difference := n.clockOffset - median.clockOffset
		if difference.Abs() <= maxClockDifference+n.clockError+median.clockError {
			continue
		}
		direction := "ahead of"
		if difference < 0 {
			direction = "behind"
		}
		f.add(Failed, n.ID,
			fmt.Sprintf("the clock on %s is %s %s the clock on %s",
				n.ID, difference.Abs().Round(100*time.Millisecond), direction, median.ID),
			"Synchronize the clocks with NTP. "+
				"Clock skew can cause valid certificates to be rejected as expired or not yet valid. "+
				"It also distorts timestamps in the history and in logs. Leases and writes are not affected.")
	}

	spread := nodes[len(nodes)-1].clockOffset - nodes[0].clockOffset
	return f.orOKWithout(s.unresponsive(), "clock skew is about %s",
		max(time.Millisecond, spread.Round(time.Millisecond)))
}

func (s *survey) checkDiskSpace() (f findings) {
	least := uint64(math.MaxUint64)
	for _, n := range s.diagnosed() {
		d := n.diagnosis
		least = min(least, d.DiskFree)
		space := fmt.Sprintf("%s free; writes are rejected when less than %s is free",
			humanize.IBytes(d.DiskFree), humanize.IBytes(d.DiskReserve))
		const advice = "Free up space or enlarge the disk. Do not delete the node's own files."
		switch {
		case d.DiskFull:
			f.add(Failed, n.ID, "the disk on "+n.ID+" is full: "+space, advice)
		case d.DiskFree/nearlyFullReserves < d.DiskReserve:
			f.add(Warning, n.ID, "the disk on "+n.ID+" is nearly full: "+space, advice)
		}
	}
	return f.orOKWithout(s.undiagnosed(), "at least %s free", humanize.IBytes(least))
}

func (s *survey) checkDiskSync() (f findings) {
	var slowest time.Duration
	for _, n := range s.diagnosed() {
		duration := time.Duration(n.diagnosis.DiskSync).Round(10 * time.Microsecond)
		slowest = max(slowest, duration)
		slow := fmt.Sprintf("the disk on %s takes %s to sync a write", n.ID, duration.Round(time.Millisecond))
		const advice = "Stop other processes that write to this disk, or move the data directory to a faster disk."
		switch {
		case n.diagnosis.DiskError != "":
			f.add(Failed, n.ID, n.ID+" cannot write to its disk: "+n.diagnosis.DiskError,
				"Check the file system and the kernel log. If the disk is broken, replace the node.")
		case duration > maxSync:
			f.add(Failed, n.ID, slow, advice)
		case duration > slowSync:
			f.add(Warning, n.ID, slow, advice)
		}
	}
	// A node does not measure a disk that is full.
	unchecked := s.nodesThat(func(n *node) bool { return !n.isDiagnosed() || n.diagnosis.DiskFull })
	return f.orOKWithout(unchecked, "fsync takes %s on the slowest disk", slowest)
}
