package lifecycle

import (
	"context"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
)

// SlowStartup is how long the application may need for a step of its start before the user is told.
const SlowStartup = 10 * time.Second

// A step that has failed for slowRetryAfter may never succeed, so it is then retried less often.
const (
	slowRetryAfter    = time.Minute
	slowRetryInterval = time.Second
)

// RetryTimes configures [Config.Retry].
type RetryTimes struct {
	Interval time.Duration // the pause between tries, until slowRetryAfter has passed
	Quiet    time.Duration // how long errors are expected, and therefore not reported
}

// Retry calls a step of the start until it succeeds, and returns false if ctx ends first. Once the
// quiet time is over, the supervisor is told each error, and OnRetry gets the first one.
func (c *Config) Retry(ctx context.Context, r RetryTimes, step func() error) bool {
	start := time.Now()
	reported := false
	for err := step(); err != nil; err = step() {
		if time.Since(start) >= r.Quiet && ctx.Err() == nil {
			c.Readiness.reportWaiting(err)
			if !reported {
				c.OnRetry(err)
			}
			reported = true
		}
		if time.Since(start) > slowRetryAfter {
			r.Interval = slowRetryInterval
		}
		if !concurrent.Sleep(ctx, r.Interval) {
			return false
		}
	}
	return ctx.Err() == nil
}
