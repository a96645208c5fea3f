package memmonitor

import (
	"fmt"
	"log/slog"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/internal/testutil"
)

func TestHeapGrowthDependsOnItsSize(t *testing.T) {
	for mebibytes, want := range map[uint64]int{0: 400, 4: 400, 16: 100, 32: 50, 100: 35, 256: 50, 1024: 87} {
		if got := gcPercent(mebibytes<<20, 4<<30); got != want {
			t.Errorf("a heap of %d MiB may grow by %d%%, want %d%%", mebibytes, got, want)
		}
	}
	if got := gcPercent(8<<20, 64<<20); got != 100 {
		t.Errorf("a heap of 8 MiB with a limit of 64 MiB may grow by %d%%, want 100%%", got)
	}
}

func TestGarbageCollectorIsAdaptedToTheHeap(t *testing.T) {
	t.Setenv("GOGC", "")
	defer debug.SetGCPercent(debug.SetGCPercent(100))
	var used atomic.Uint64
	monitor := &Monitor{log: slog.New(slog.DiscardHandler), limit: 4 << 30, used: used.Load}
	defer monitor.Start()()
	percent := []metrics.Sample{{Name: "/gc/gogc:percent"}}
	for _, bytes := range []uint64{0, 32 << 20, 100 << 20} {
		used.Store(bytes)
		testutil.Eventually(t, time.Minute, func() error {
			runtime.GC()
			metrics.Read(percent)
			if got, want := int(percent[0].Value.Uint64()), gcPercent(bytes, monitor.limit); got != want {
				return fmt.Errorf("a heap of %d bytes may grow by %d%%, want %d%%", bytes, got, want)
			}
			return nil
		})
	}
}

func TestMemoryMonitorWarnsOnce(t *testing.T) {
	var log strings.Builder
	used := uint64(0)
	m := &Monitor{log: slog.New(slog.NewTextHandler(&log, nil)), limit: 100 << 20, used: func() uint64 { return used }}
	registry := prometheus.NewRegistry()
	if err := m.Register(registry); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		mebibytes uint64
		low       bool
		lines     int
	}{{74, false, 0}, {76, true, 1}, {70, true, 1}, {99, true, 1}, {60, false, 2}, {74, false, 2}, {80, true, 3}} {
		used = step.mebibytes << 20
		m.update()
		if lines := strings.Count(log.String(), "\n"); m.low.Load() != step.low || lines != step.lines {
			t.Errorf("with %d MiB in use: low = %t, %d lines in the log, want %t and %d",
				step.mebibytes, m.low.Load(), lines, step.low, step.lines)
		}
	}
	if !strings.Contains(log.String(), `used="76 MiB" limit="100 MiB"`) {
		t.Errorf("the log is %q, want 76 MiB used of 100 MiB", log.String())
	}
}
