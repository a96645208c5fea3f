package mesh

import (
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/lb"
)

const (
	// throttleWindow is longer than most calls, so that a rejection is compared with requests that were sent at the
	// same time.
	throttleWindow = 30 * time.Second

	// throttleFactor is how many requests are sent for each accepted one. With 2, the client notices soon when the
	// service recovers.
	throttleFactor = 2

	// minRejections prevents throttling because of a few requests.
	minRejections = 10
)

// throttle drops requests at the client while the service rejects many of them, because rejecting costs the service
// something, too. It implements "client-side throttling" from the book Site Reliability Engineering: the probability to
// drop a request is (requests - 2*accepted) / (requests + 1). It is safe for concurrent use. A nil throttle admits all.
type throttle struct {
	window *windowCounter
	random func() float64        // from 0 to below 1
	last   atomic.Pointer[error] // the last rejection; nil if there was none
}

func newThrottle() *throttle {
	return &throttle{window: newWindowCounter(throttleWindow), random: rand.Float64}
}

// admit reports whether to send a request. Dropped requests count as requests, too.
func (t *throttle) admit() (ok bool) {
	if t == nil {
		return true
	}
	t.window.update(func(c windowCounts) windowCounts {
		p := float64(c.calls-throttleFactor*c.accepted) / float64(c.calls+1)
		ok = c.rejected < minRejections || p <= 0 || t.random() >= p
		return windowCounts{calls: 1}
	})
	return ok
}

// count counts the result of an admitted request. Failures count as accepted: they were not caused by overload.
func (t *throttle) count(o lb.Outcome) {
	switch {
	case t == nil:
	case o.Result == lb.Rejected:
		t.last.Store(new(o.Err))
		t.window.add(windowCounts{rejected: 1})
	default:
		t.window.add(windowCounts{accepted: 1})
	}
}

// err returns an [ErrThrottled] that names the last rejection. There is one if admit has returned false.
func (t *throttle) err() error {
	return fmt.Errorf("%w; the last one: %w", ErrThrottled, *t.last.Load())
}
