// Package diskstall detects stalled disk writes. A network volume or a failing disk can block a
// sync indefinitely without returning an error.
//
// This package is part of the Muster server. It is not a stable API.
package diskstall

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"
)

const (
	// baseLimit is how long a write may take, before the multiplier.
	baseLimit = 10 * time.Second

	// PieceBytes is how much a disk must write within the limit. A slow disk is not a stalled one,
	// so sync a large file after each piece of this size.
	PieceBytes = 4 << 20
)

// ErrStalled means that a write has not finished within the limit.
// It is wrapped with the name of the file.
var ErrStalled = errors.New("disk is stalled")

// Monitor watches the writes of a node. Its methods are safe for concurrent use.
// A nil Monitor watches nothing.
type Monitor struct {
	limit  time.Duration
	logger *slog.Logger

	mu      sync.Mutex
	stalled []*write
}

type write struct {
	err      error // set when the limit has passed
	finished bool
}

// NewMonitor returns a monitor whose limit is 10 s times the multiplier.
func NewMonitor(multiplier int, logger *slog.Logger) *Monitor {
	return &Monitor{limit: baseLimit * time.Duration(multiplier), logger: logger}
}

// Limit returns how long a write of up to [PieceBytes] may take. The monitor must not be nil.
func (m *Monitor) Limit() time.Duration { return m.limit }

// Watch calls f, which writes a few bytes to a file and syncs them, and returns its error.
func (m *Monitor) Watch(path string, f func() error) error {
	defer m.Begin(path, 0)()
	return f()
}

// Begin is like [Monitor.Watch], for a write of any size. Call end once, when the write has
// returned. A write that can't be synced in pieces gets the limit once more for each [PieceBytes].
func (m *Monitor) Begin(path string, bytes int64) (end func()) {
	if m == nil {
		return func() {}
	}

	w := new(write)
	start := time.Now()
	limit := m.limit * time.Duration(1+bytes/PieceBytes)
	timer := time.AfterFunc(limit, func() {
		if m.add(w, fmt.Errorf("%w: write to %s did not complete within %s", ErrStalled, path, limit)) {
			m.logger.Error("disk is stalled; node will not be ready until the pending write completes",
				"file", path, "limit", limit)
		}
	})
	return func() {
		if !timer.Stop() && m.remove(w) {
			m.logger.Info("stalled disk write completed", "file", path, "took", time.Since(start).Round(time.Second))
		}
	}
}

// add records that a write is stalled, unless it has just finished.
func (m *Monitor) add(w *write, err error) (stalled bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !w.finished {
		w.err = err
		m.stalled = append(m.stalled, w)
	}
	return !w.finished
}

// remove records that a write has finished.
func (m *Monitor) remove(w *write) (wasStalled bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	w.finished = true
	m.stalled = slices.DeleteFunc(m.stalled, func(other *write) bool { return other == w })
	return w.err != nil
}

// Err returns an [ErrStalled] while a write has exceeded its limit and has not finished.
func (m *Monitor) Err() error {
	if m == nil {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.stalled) == 0 {
		return nil
	}
	return m.stalled[0].err
}
