package mesh

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/client/outcome"
	"github.com/musterhq/muster/internal/client/retry"
)

// A try is slow if it has used half of the time until the deadline of its call, or has reached one
// of these limits.
const (
	slowConnection = time.Second
	slowResponse   = 15 * time.Second
)

// never is an infinite delay.
const never = time.Duration(1<<63 - 1)

var errLostRace = errors.New("canceled because another try was faster")

// slowAfter returns the time after which a step that began at start is slow.
func slowAfter(ctx context.Context, start time.Time, limit time.Duration) time.Duration {
	if end, ok := ctx.Deadline(); ok {
		return min(limit, halfTime(start, end))
	}
	return limit
}

func halfTime(start, end time.Time) time.Duration { return max(end.Sub(start)/2, time.Millisecond) }

// contender is what a try needs to run beside others of its call.
type contender struct {
	ctx           context.Context
	cancel        context.CancelCauseFunc
	slowAt        time.Time     // when its current step becomes slow
	slowThreshold time.Duration // how long it may connect until another try starts
}

func (c *contender) asContender() *contender { return c }

func (c *contender) isSlow() bool { return !time.Now().Before(c.slowAt) }

// loseTo cancels a try. That counts against its instance only if it is slow and the winner is not.
func (c *contender) loseTo(winner *contender) {
	if c.isSlow() && !winner.isSlow() {
		c.cancel(retry.ErrTryTimeout)
	} else {
		c.cancel(errLostRace)
	}
}

// connector is a try of a [Transport] or a [Dialer] that has no connection yet.
type connector interface {
	comparable
	asContender() *contender
	connect() error // returns soon after a cancellation; the error carries an outcome
	discard()       // gives up the connection unused
}

// connectFirst connects a try. If that is slow, it connects further ones too. A slow try keeps
// running, because the other instances may be just as slow.
//
// It returns the first try that has a connection, or else the last one that has failed. All others
// have ended by then, so only one can send the request.
func connectFirst[T connector](first T, startAnother func() (T, bool)) T {
	type result struct {
		try T
		err error
	}
	results := make(chan result)
	var running []T
	var due <-chan time.Time
	run := func(t T) {
		running = append(running, t)
		due = time.After(t.asContender().slowThreshold)
		go func() { results <- result{t, t.connect()} }()
	}
	endOthers := func(winner T) {
		for _, t := range running {
			t.asContender().loseTo(winner.asContender())
		}
		for range running {
			if r := <-results; r.err == nil {
				r.try.discard()
			}
		}
	}

	run(first)
	for {
		select {
		case <-due:
		case r := <-results:
			running = slices.DeleteFunc(running, func(t T) bool { return t == r.try })
			failure, failed := outcome.Find(r.err)
			othersMaySucceed := len(running) > 0 && !failure.IsIdentityFailure()
			if !failed || !othersMaySucceed {
				endOthers(r.try)
				return r.try
			}
		}
		if next, ok := startAnother(); ok {
			run(next)
		}
	}
}

// planConnecting sets when a try that begins to connect is slow, and when another one starts.
func (c *call) planConnecting(t *try) {
	now := time.Now()
	slow := c.slowAfter(now, slowConnection)
	t.slowAt = now.Add(slow)
	t.slowThreshold = never
	if c.limits.Retries > 0 {
		t.slowThreshold = slow
	}
	if c.hedging != nil && c.canHedge() {
		t.slowThreshold = min(t.slowThreshold, c.hedging.After)
	}
}
