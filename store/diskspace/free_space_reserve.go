// Package diskspace monitors free space on the disk that holds the data directory.
//
// A node with a full disk cannot write its Raft log and must exit. To prevent this, the node
// rejects new writes and gives up leadership when free space drops below a threshold. It can still
// store entries replicated from other nodes.
//
// If no other voter can take over, the space below the threshold, the reserve, serves urgent
// writes: those that take bad instances out of service and bring live ones back. A [Budget] limits
// them.
//
// This package is part of the Muster server. It is not a stable API.
package diskspace

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/concurrent"
)

const (
	// interval is the time between measurements. It must be so short that writes can't fill the
	// reserve in between.
	interval = time.Second

	// The default reserve is the smaller of defaultReserve and 1/defaultShare of the file system.
	defaultReserve = 256 << 20
	defaultShare   = 20

	// Low space ends when 1/recoveryDivisor more than the reserve is free; see [Usage.Low].
	recoveryDivisor = 8
)

// Monitor measures the free space. Its methods are safe for concurrent use.
type Monitor struct {
	dir     string
	reserve uint64 // 0 means the default
	measure func(dir string) (free, total uint64, err error)
	logger  *slog.Logger
	latest  atomic.Pointer[Usage]
}

// Usage is the result of a measurement, in bytes.
type Usage struct {
	Free    uint64 // for unprivileged users
	Total   uint64
	Reserve uint64

	// Low is true from when Free falls below Reserve until it exceeds Reserve by an eighth.
	// Otherwise small temporary files could switch Low on and off all the time.
	Low bool
}

// NewMonitor measures the disk of dir for the first time. Call [Monitor.Run] to measure regularly.
// A reserve of 0 means 5% of the file system, but at most 256 MiB.
func NewMonitor(dir string, reserve uint64, logger *slog.Logger) (*Monitor, error) {
	return newMonitor(dir, reserve, logger, Measure)
}

func newMonitor(
	dir string, reserve uint64, logger *slog.Logger, measure func(string) (free, total uint64, err error),
) (*Monitor, error) {
	m := &Monitor{dir: dir, reserve: reserve, measure: measure, logger: logger}
	m.latest.Store(&Usage{})
	return m, m.update()
}

// Run measures every second until ctx is done.
// If a measurement fails, the previous one stays valid.
func (m *Monitor) Run(ctx context.Context) {
	failing := false
	for concurrent.SleepAligned(ctx, interval) {
		err := m.update()
		if err != nil && !failing {
			m.logger.Error("failed to measure free disk space", "error", err)
		}
		failing = err != nil
	}
}

func (m *Monitor) update() error {
	free, total, err := m.measure(m.dir)
	if err != nil {
		return err
	}

	wasLow := m.latest.Load().Low
	u := &Usage{Free: free, Total: total, Reserve: m.reserve}
	if u.Reserve == 0 {
		u.Reserve = min(defaultReserve, total/defaultShare)
	}
	stillLow := wasLow && free < u.Reserve+u.Reserve/recoveryDivisor
	u.Low = free < u.Reserve || stillLow
	m.latest.Store(u)

	logger := m.logger.With("directory", m.dir, "free", mebibytes(free), "reserve", mebibytes(u.Reserve))
	switch {
	case u.Low && !wasLow:
		logger.Error("disk is nearly full, rejecting all but urgent writes and giving up leadership")
	case wasLow && !u.Low:
		logger.Info("disk space recovered, accepting writes again")
	}
	return nil
}

// Latest returns the result of the last successful measurement.
func (m *Monitor) Latest() Usage { return *m.latest.Load() }

// Err returns an error that wraps [fault.ErrDiskFull] while the free space is low.
func (m *Monitor) Err() error {
	u := m.Latest()
	if !u.Low {
		return nil
	}
	return fmt.Errorf("%w: %s has only %s free out of %s, but the disk-reserve setting requires %s free; "+
		"free up space or enlarge the disk to resume writes", fault.ErrDiskFull,
		m.dir, mebibytes(u.Free), mebibytes(u.Total), mebibytes(u.Reserve))
}

func mebibytes(n uint64) string { return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20)) }

// Measure returns the free space for unprivileged users and the size of the file system of a
// directory, in bytes.
func Measure(dir string) (free, total uint64, err error) {
	var s unix.Statfs_t
	if err := unix.Statfs(dir, &s); err != nil {
		return 0, 0, fmt.Errorf("measure free space at %s: %w", dir, err)
	}
	return s.Bavail * uint64(s.Bsize), s.Blocks * uint64(s.Bsize), nil
}
