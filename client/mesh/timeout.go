package mesh

import (
	"context"
	"io"
	"sync"
	"time"
)

// timeoutError matches [context.DeadlineExceeded].
type timeoutError struct{}

func (timeoutError) Error() string        { return "no response within the timeout of a try" }
func (timeoutError) Timeout() bool        { return true }
func (timeoutError) Is(target error) bool { return target == context.DeadlineExceeded }

// tryTimer measures how long a try has waited for its instance without progress. It is safe for concurrent use.
type tryTimer struct {
	mu      sync.Mutex
	limit   time.Duration
	timer   *time.Timer // nil without a limit, and after the end
	since   time.Time   // zero while the try does not wait for the instance
	expired bool
}

// start starts the timer. It calls expire when the limit is reached; 0 means no limit.
func (t *tryTimer) start(limit time.Duration, expire func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.limit, t.since = limit, time.Now()
	if limit > 0 {
		t.timer = time.AfterFunc(limit, func() {
			t.mu.Lock()
			defer t.mu.Unlock()
			if t.timer != nil {
				t.expired = true
				expire()
			}
		})
	}
}

func (t *tryTimer) pause() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.since = time.Time{}
	if t.timer != nil {
		t.timer.Stop()
	}
}

func (t *tryTimer) restart() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.since = time.Now()
	if t.timer != nil {
		t.timer.Reset(t.limit)
	}
}

func (t *tryTimer) waited() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.since.IsZero() {
		return 0
	}
	return time.Since(t.since)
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

// timedBody is a request body that restarts a timer: net/http reads more only when it has sent the last part.
type timedBody struct {
	io.ReadCloser
	timer *tryTimer
}

func (b timedBody) Read(p []byte) (int, error) {
	b.timer.pause()
	defer b.timer.restart()
	return b.ReadCloser.Read(p)
}

// minShare is the shortest share of a deadline. A shorter delay is no sign that an instance hangs.
const minShare = 50 * time.Millisecond

// share returns how long the call waits for a try before it turns to another instance: half of the time until its deadline.
// It returns 0 if the try can have all the time.
func (c *call) share() time.Duration {
	end, ok := c.ctx.Deadline()
	if !ok || c.retries >= c.maxRetries || c.options.stream {
		return 0
	}
	share := time.Until(end) / 2
	if share < minShare || c.tryTimeout > 0 && c.tryTimeout <= share {
		return 0
	}
	return share
}
