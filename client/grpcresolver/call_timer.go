package grpcresolver

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/client/retry"
)

// callTimer ends an invocation at the timeouts of the policy. A deadline of the context can't do
// that, because gRPC has the context before the timeouts are known. It is safe for concurrent use.
// A nil timer never expires.
type callTimer struct {
	mu         sync.Mutex
	cancel     context.CancelFunc // of the current invocation
	timer      *time.Timer        // can be nil
	tryTimeout time.Duration
	callEnd    time.Time // zero without a timeout
	tryEnd     time.Time // zero without a timeout, and between tries
}

// limit runs an invocation, and ends it at the timeouts.
func (t *callTimer) limit(ctx context.Context, invoke func(context.Context) error) error {
	if t == nil {
		return invoke(ctx)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	t.update(func() {
		t.cancel = cancel
		t.tryEnd = time.Time{}
	})
	defer t.update(func() { t.cancel = nil })
	err := invoke(timedContext{ctx, t})
	if timeout := t.timeoutBehind(err); timeout != nil {
		return status.FromContextError(timeout).Err()
	}
	return err
}

func (t *callTimer) startCall(limits retry.Limits) {
	t.update(func() {
		t.tryTimeout = limits.TryTimeout
		t.callEnd = endAfter(limits.Timeout)
	})
}

func (t *callTimer) startTry() { t.update(func() { t.tryEnd = endAfter(t.tryTimeout) }) }

// endTry is called if a try has ended in time.
func (t *callTimer) endTry() { t.update(func() { t.tryEnd = time.Time{} }) }

// update makes a change, and sets the timer to the next timeout.
func (t *callTimer) update(change func()) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	change()
	if t.timer != nil {
		t.timer.Stop()
	}
	if end := earlier(t.callEnd, t.tryEnd); !end.IsZero() && t.cancel != nil {
		t.timer = time.AfterFunc(time.Until(end), t.cancel)
	}
}

func (t *callTimer) isCallOver() bool {
	if t == nil {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return hasPassed(t.callEnd)
}

// timeoutBehind returns the timeout from package retry that has caused err, or nil. It goes by the
// clock, because the server knows the deadline too, and may report it first.
func (t *callTimer) timeoutBehind(err error) error {
	code := status.Code(err)
	isInterruption := code == codes.Canceled || code == codes.DeadlineExceeded
	if t == nil || !isInterruption {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case hasPassed(t.callEnd):
		return retry.ErrPolicyTimeout
	case hasPassed(t.tryEnd):
		return retry.ErrTryTimeout
	default:
		return nil
	}
}

// timedContext reports the timeouts of the policy as its deadline, so that gRPC sends them to the
// server.
type timedContext struct {
	context.Context
	timer *callTimer
}

func (c timedContext) Deadline() (time.Time, bool) {
	deadline, _ := c.Context.Deadline()
	c.timer.mu.Lock()
	defer c.timer.mu.Unlock()
	deadline = earlier(deadline, earlier(c.timer.callEnd, c.timer.tryEnd))
	return deadline, !deadline.IsZero()
}

// In the following functions, the zero time never comes.

func endAfter(timeout time.Duration) time.Time {
	if timeout == 0 {
		return time.Time{}
	}
	return time.Now().Add(timeout)
}

func hasPassed(end time.Time) bool { return !end.IsZero() && !time.Now().Before(end) }

func earlier(a, b time.Time) time.Time {
	if a.IsZero() {
		return b
	}
	if b.IsZero() || a.Before(b) {
		return a
	}
	return b
}
