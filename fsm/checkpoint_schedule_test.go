package fsm

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/store"
)

// fakeCheckpoint records the saved states and the times.
type fakeCheckpoint struct {
	saved []uint64
	err   error
	takes time.Duration
}

func (c *fakeCheckpoint) Save(image store.State) error {
	time.Sleep(c.takes)
	c.saved = append(c.saved, image.Index)
	return c.err
}

func TestCheckpointIsWrittenAtIntervals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, checkpoint := newMachine(), &fakeCheckpoint{}
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- m.RunCheckpoints(ctx, checkpoint) }()

		index := uint64(0)
		for range 500 { // fifty seconds of writes
			index++
			mustApply(t, m, entryOf(index, writeOf(registerOp("orders", "i1", time.Now().String()))))
			time.Sleep(100 * time.Millisecond)
		}
		synctest.Wait()
		if n := len(checkpoint.saved); n < 24 || n > 25 {
			t.Errorf("saved %d times in fifty seconds; want 24 or 25", n)
		}
		synctest.Sleep(time.Hour) // of nothing
		if n := len(checkpoint.saved); n > 26 {
			t.Errorf("saved %d times, most of them without a change; want at most 26", n)
		}
		index++
		mustApply(t, m, entryOf(index, writeOf(registerOp("orders", "last", "1"))))
		stop()
		if err := <-done; err != nil || checkpoint.saved[len(checkpoint.saved)-1] != index {
			t.Errorf("at the end: error %v, saved %v; want the last index", err, checkpoint.saved)
		}
	})
}

func TestSlowCheckpointDelaysTheNext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, checkpoint := newMachine(), &fakeCheckpoint{takes: time.Second}
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- m.RunCheckpoints(ctx, checkpoint) }()
		for index := range uint64(600) { // a minute of writes
			mustApply(t, m, entryOf(index+1, writeOf(registerOp("orders", "i1", time.Now().String()))))
			time.Sleep(100 * time.Millisecond)
		}
		synctest.Wait()
		if n := len(checkpoint.saved); n < 9 || n > 10 {
			t.Errorf("saved %d times in a minute, a second each; want 9 or 10", n)
		}
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func TestCheckpointErrorIsReturned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, checkpoint := newMachine(), &fakeCheckpoint{err: errors.New("input/output error")}
		done := make(chan error)
		go func() { done <- m.RunCheckpoints(t.Context(), checkpoint) }()
		mustApply(t, m, entryOf(1, writeOf(registerOp("orders", "i1", "1"))))
		if err := <-done; !errors.Is(err, checkpoint.err) || len(checkpoint.saved) != 1 {
			t.Errorf("error %v after %d tries; want the error of the first try", err, len(checkpoint.saved))
		}
	})
}
