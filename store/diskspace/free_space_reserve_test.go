package diskspace

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api/fault"
)

const mib = 1 << 20

// fakeDisk is a disk of 10 GiB.
type fakeDisk struct {
	mu   sync.Mutex
	free uint64
	err  error
	log  bytes.Buffer
}

func (d *fakeDisk) measure(string) (free, total uint64, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.free, 10 << 30, d.err
}

// set changes the result of measurements, and waits for the next one.
func (d *fakeDisk) set(free uint64, err error) {
	d.mu.Lock()
	d.free, d.err = free, err
	d.mu.Unlock()
	synctest.Sleep(interval)
}

func (d *fakeDisk) requireLogged(t *testing.T, text string, want int) {
	t.Helper()
	if got := strings.Count(d.log.String(), text); got != want {
		t.Errorf("%q was logged %d times, want %d:\n%s", text, got, want, d.log.String())
	}
}

// withMonitor runs a monitor in virtual time.
func withMonitor(t *testing.T, reserve, free uint64, f func(t *testing.T, d *fakeDisk, m *Monitor)) {
	synctest.Test(t, func(t *testing.T) {
		d := &fakeDisk{free: free}
		m, err := newMonitor("/data", reserve, slog.New(slog.NewTextHandler(&d.log, nil)), d.measure)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { m.Run(ctx) })
		time.Sleep(interval / 2)
		f(t, d, m)
		cancel()
		running.Wait()
	})
}

func TestDiskIsFullBelowTheReserve(t *testing.T) {
	withMonitor(t, 80*mib, 100*mib, func(t *testing.T, d *fakeDisk, m *Monitor) {
		for step, test := range []struct {
			free uint64
			full bool
		}{
			{80 * mib, false},
			{80*mib - 1, true},
			{80 * mib, true},
			{90*mib - 1, true}, // An eighth of the reserve must be free in addition.
			{90 * mib, false},
			{80 * mib, false},
			{10 * mib, true},
			{200 * mib, false},
		} {
			d.set(test.free, nil)
			if err := m.Err(); errors.Is(err, fault.ErrDiskFull) != test.full {
				t.Errorf("step %d, %d bytes free: %v; want ErrDiskFull: %t", step, test.free, err, test.full)
			}
		}
		d.requireLogged(t, "nearly full", 2)
		d.requireLogged(t, "disk space recovered", 2)
	})
}

func TestFullDiskIsKnownAtOnce(t *testing.T) {
	withMonitor(t, 80*mib, 79*mib, func(t *testing.T, _ *fakeDisk, m *Monitor) {
		err := m.Err()
		if !errors.Is(err, fault.ErrDiskFull) || fault.IsUnknown(err) {
			t.Fatal(err)
		}
		for _, text := range []string{"/data", "only 79.0 MiB", "80.0 MiB", "disk-reserve", "free up space"} {
			if !strings.Contains(err.Error(), text) {
				t.Errorf("%q lacks %q", err, text)
			}
		}
	})
}

func TestDefaultReserve(t *testing.T) {
	withMonitor(t, 0, 300*mib, func(t *testing.T, _ *fakeDisk, m *Monitor) {
		if u := m.Latest(); u.Reserve != 256*mib {
			t.Errorf("the reserve of 10 GiB is %d; want 256 MiB", u.Reserve)
		}
	})
	small := func(string) (free, total uint64, err error) { return 1 << 29, 1 << 30, nil }
	m, err := newMonitor("/data", 0, slog.New(slog.DiscardHandler), small)
	if u := m.Latest(); err != nil || u.Reserve != (1<<30)/20 {
		t.Errorf("the reserve of 1 GiB is %d, %v; want a twentieth", u.Reserve, err)
	}
}

func TestFailedMeasurementKeepsThePreviousResult(t *testing.T) {
	withMonitor(t, 80*mib, 100*mib, func(t *testing.T, d *fakeDisk, m *Monitor) {
		errDisk := errors.New("input/output error")
		d.set(10*mib, errDisk)
		d.set(10*mib, errDisk)
		if err := m.Err(); err != nil {
			t.Error(err)
		}
		d.requireLogged(t, errDisk.Error(), 1)
		d.set(10*mib, nil)
		d.set(100*mib, errDisk)
		if err := m.Err(); err == nil {
			t.Error("the disk is no longer full, without a measurement")
		}
	})
}

func TestMeasureRealDirectory(t *testing.T) {
	m, err := NewMonitor(t.TempDir(), 1, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	if u := m.Latest(); u.Total == 0 || u.Free > u.Total {
		t.Errorf("got %+v; want a total that includes the free space", u)
	}
	_, err = NewMonitor("/not/there", 1, slog.New(slog.DiscardHandler))
	if err == nil || !strings.Contains(err.Error(), "/not/there") {
		t.Errorf("got error %v; want one with the path", err)
	}
}
