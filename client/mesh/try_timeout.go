package mesh

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// errTryTimeout ends a try that has waited too long.
var errTryTimeout = fmt.Errorf("no response in time: %w", context.DeadlineExceeded)

// tryTimer ends a try that has waited too long for its instance without progress. It is safe for
// concurrent use. The zero value has no limit.
type tryTimer struct {
	mu      sync.Mutex
	limit   time.Duration
	timer   *time.Timer // nil without a limit, and after the end
	expired bool
}

// start starts the timer. It calls expire when the limit is reached.
func (t *tryTimer) start(limit time.Duration, expire func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.limit = limit
	t.timer = time.AfterFunc(limit, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.timer != nil {
			t.expired = true
			expire()
		}
	})
}

// setPaused pauses the timer, or starts it again from the beginning.
func (t *tryTimer) setPaused(paused bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.timer == nil:
	case paused:
		t.timer.Stop()
	default:
		t.timer.Reset(t.limit)
	}
}

// stop ends the limit and reports whether it was reached.
func (t *tryTimer) stop() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.timer != nil {
		t.timer.Stop()
		t.timer = nil
	}
	return t.expired
}
