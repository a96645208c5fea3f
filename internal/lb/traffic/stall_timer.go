package traffic

import (
	"sync"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
)

// StallTimer reports a try that has waited [callreport.StallTime] for its response headers. Tries
// are otherwise counted when they end, so a rollout would never learn of those that hang forever.
// Its methods are safe for concurrent use, and do nothing if the timer is nil.
type StallTimer struct {
	mu      sync.Mutex
	timer   *time.Timer
	stopped bool // the timer has fired or was stopped, and can't be restarted
	stalled bool // the timer has fired, so the try has been counted as stalled
}

// StartStallTimer starts the timer for a try that begins now, and has no outcome yet. It returns
// nil if no rollout would count the try. c can be nil.
func (c *Counter) StartStallTimer(service string, try Try) *StallTimer {
	followsShares := !try.Retry && !try.Pinned
	inRollout := try.Policy.RolloutRecords().Running() != nil
	if c == nil || !followsShares || !inRollout {
		return nil
	}
	try.Result = api.ResultCanceled
	key := tryKey{try.Instance.Version(), try.kind()}
	key.stalled = true
	t := &StallTimer{}
	t.timer = time.AfterFunc(callreport.StallTime, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if !t.stopped {
			t.stopped = true
			t.stalled = true
			c.addStalled(service, key)
		}
	})
	return t
}

// Pause suspends the timer while the try waits for its caller.
func (t *StallTimer) Pause() {
	if t != nil {
		t.timer.Stop()
	}
}

// Restart starts the time again from the beginning, unless the timer has fired or was stopped.
func (t *StallTimer) Restart() {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.stopped {
		t.timer.Reset(callreport.StallTime)
	}
}

// Stop ends the timer when the try has its response headers or has failed.
func (t *StallTimer) Stop() {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stopped = true
	t.timer.Stop()
}

// Adjust prepares the final report of the try, so that a rollout counts the try once, and as
// stalled only if the timer has fired. Call [StallTimer.Stop] first.
func (t *StallTimer) Adjust(try *Try) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.stalled:
		try.Policy = nil // Rollouts count only tries with a policy.
	case try.Latency > callreport.StallTime:
		// The timer has not fired, so the upload took part of that time. A rollout would mistake
		// such a latency for a stall.
		try.Latency = NotMeasured
	}
}
