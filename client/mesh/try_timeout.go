package mesh

import (
	"context"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/client/retry"
	"github.com/musterhq/muster/internal/lb/traffic"
)

// tryTimer limits the time until a try has its response headers. A deadline of the context would
// also end the response body. It is safe for concurrent use after start.
type tryTimer struct {
	mu       sync.Mutex
	limit    time.Duration
	progress *time.Timer         // for the time without progress; can be nil
	deadline *time.Timer         // for the timeout of the policy; can be nil
	stall    *traffic.StallTimer // can be nil
	stopped  bool
	expired  error
}

// start cancels the try after limit without progress, or at the deadline. Both can be zero.
func (t *tryTimer) start(limit time.Duration, deadline time.Time, cancel context.CancelCauseFunc) {
	t.limit = limit
	if limit > 0 {
		t.progress = time.AfterFunc(limit, func() { t.expire(retry.ErrTryTimeout, cancel) })
	}
	if !deadline.IsZero() {
		t.deadline = time.AfterFunc(time.Until(deadline), func() { t.expire(ErrPolicyTimeout, cancel) })
	}
}

func (t *tryTimer) expire(cause error, cancel context.CancelCauseFunc) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.stopped {
		t.expired = cause
		cancel(cause)
	}
}

// pause suspends the limit while the try waits for its caller.
func (t *tryTimer) pause() {
	t.stall.Pause()
	if t.progress != nil {
		t.progress.Stop()
	}
}

// restart starts the limit again from the beginning.
func (t *tryTimer) restart() {
	t.stall.Restart()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.progress != nil && !t.stopped {
		t.progress.Reset(t.limit)
	}
}

// stop ends both limits. If one was reached, it returns its error.
func (t *tryTimer) stop() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stopped = true
	t.pause()
	t.stall.Stop()
	if t.deadline != nil {
		t.deadline.Stop()
	}
	return t.expired
}
