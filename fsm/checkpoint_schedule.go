package fsm

import (
	"context"
	"time"

	"github.com/musterhq/muster/store"
)

// Checkpoints compete with the log for the disk, and a late checkpoint only makes the next start
// replay more of the log. So the interval grows with the time that a checkpoint takes. The interval
// has a maximum, because bbolt holds all changes of a checkpoint in memory until it is written, and
// a longer interval collects more changes.
const (
	checkpointInterval    = 2 * time.Second
	maxCheckpointInterval = 30 * time.Second
	checkpointPause       = 5 // the interval as a multiple of the duration of the last checkpoint
)

// Checkpoint keeps the state on disk. Package store/checkpoint implements it.
type Checkpoint interface {
	// Save writes the state. When it returns, the state survives a power failure.
	Save(state store.State) error
}

// RunCheckpoints saves the state from time to time, and once more when ctx ends. It saves nothing
// if the machine is not healthy. After an error the process must exit, because the content of the
// disk is unknown.
func (m *Machine) RunCheckpoints(ctx context.Context, c Checkpoint) error {
	saved := m.loaded
	timer := time.NewTimer(checkpointInterval)
	defer timer.Stop()
	for ended := false; !ended; {
		select {
		case <-timer.C:
		case <-ctx.Done():
			ended = true
		}

		start := time.Now()
		if state := m.State(); state.Index != saved && m.Healthy() == nil {
			if err := c.Save(state); err != nil {
				return err
			}
			saved = state.Index
		}
		interval := max(checkpointInterval, checkpointPause*time.Since(start))
		timer.Reset(min(interval, maxCheckpointInterval))
	}
	return nil
}
