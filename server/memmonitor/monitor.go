// Package memmonitor keeps a node from using more memory than is available. It sets the Go
// runtime's memory limit and tunes the garbage collector.
package memmonitor

import (
	"errors"
	"log/slog"
	"os"
	"sync/atomic"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"github.com/dustin/go-humanize"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/internal/gcpace"
	"github.com/musterhq/muster/internal/metric"
)

const (
	// goShare is the part of the available memory that the Go runtime may use. The rest is for what
	// the runtime does not count: the binary itself, the pages of files that bbolt uses, sockets
	// and page tables.
	goShare = 0.85

	// lowMemoryShare is the part of the limit above which the garbage collector slows the node
	// down.
	lowMemoryShare = 0.75

	// Memory stays low until the usage is 1/recoveryDivisor below the threshold. Otherwise a usage
	// near the threshold would start and end the warning all the time.
	recoveryDivisor = 8

	// Between two garbage collections, the heap grows by minGCPercent, but by minHeapGrowth bytes
	// at least. With Go's default of 100%, a large node needs too much memory, and a small one
	// collects too often.
	minGCPercent  = 35
	minHeapGrowth = 16 << 20

	// The heap may also grow by its size minus largeHeap bytes, if that is more. Collecting a large
	// heap costs several times as much for each byte.
	largeHeap = 128 << 20
)

// Monitor keeps the process within the available memory, and warns when the state becomes too large
// for it. Its methods are safe for concurrent use.
type Monitor struct {
	log   *slog.Logger
	limit uint64 // of the Go runtime, in bytes
	used  func() uint64
	low   atomic.Bool
}

// New sets the memory limit of the Go runtime. The limit depends on the limits of the cgroup, or
// else on the memory of the machine. The environment variable GOMEMLIMIT takes precedence.
func New(log *slog.Logger) *Monitor {
	available := belowMemoryHigh(os.DirFS("/"), memlimit.ApplyFallback(memlimit.FromCgroup, memlimit.FromSystem))
	limit, err := memlimit.Set(memlimit.WithRatio(goShare), memlimit.WithProvider(available))
	if err != nil {
		log.Warn("failed to detect available memory", "error", err, "hint", "set GOMEMLIMIT")
	}
	return &Monitor{log: log, limit: uint64(limit), used: gcpace.LiveHeap}
}

// Limit returns the memory limit of the Go runtime in bytes.
func (m *Monitor) Limit() uint64 { return m.limit }

// Start measures the memory after garbage collections and adapts the collector to it, until stop is
// called. The environment variable GOGC takes precedence.
func (m *Monitor) Start() (stop func()) {
	return gcpace.Start(func() int {
		m.update()
		return gcPercent(m.used(), m.limit)
	})
}

// gcPercent returns by how many percent a heap with used bytes may grow. A node with a low limit
// gets less than minHeapGrowth, because the pages of its binary need the room.
func gcPercent(used, limit uint64) int {
	const smallestHeap = 4 << 20 // The Go runtime treats a smaller heap as one of this size.
	growth := max(min(minHeapGrowth, limit/8), used-min(used, largeHeap))
	return max(minGCPercent, int(100*growth/max(used, smallestHeap)))
}

func (m *Monitor) update() {
	used := m.used()
	wasLow := m.low.Load()
	threshold := uint64(float64(m.limit) * lowMemoryShare)
	if wasLow {
		threshold -= threshold / recoveryDivisor
	}
	low := used > threshold
	m.low.Store(low)

	log := m.log.With("used", humanize.IBytes(used), "limit", humanize.IBytes(m.limit))
	switch {
	case low && !wasLow:
		log.Warn("node is low on memory",
			"hint", "the node may slow down or be OOM-killed; add memory to all nodes, one at a time")
	case wasLow && !low:
		log.Info("node is no longer low on memory")
	}
}

// Register adds the metrics of the monitor to a registry.
func (m *Monitor) Register(registry *prometheus.Registry) error {
	gauge := func(name, help string, value func() float64) error {
		return registry.Register(metric.Gauge(name, help, nil, value))
	}
	return errors.Join(
		gauge("muster_memory_limit_bytes", "Memory limit of the Go runtime, in bytes.",
			func() float64 { return float64(m.limit) }),
		gauge("muster_memory_used_bytes", "Bytes in use at the last garbage collection.",
			func() float64 { return float64(m.used()) }),
		gauge("muster_memory_low", "Whether this node is low on memory (1) or not (0).",
			func() float64 { return metric.Bool(m.low.Load()) }),
	)
}
