package workload

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/testutil"
)

// Calls runs clients that call a service steadily, and counts the results.
type Calls struct {
	*group

	mu        sync.Mutex
	succeeded int
	failures  []error
}

// StartCalls starts four clients, which repeat call with a pause of 10 ms.
func StartCalls(t *testing.T, call func(context.Context) error) *Calls {
	c := &Calls{group: newGroup(t)}
	for range 4 {
		c.running.Go(func() {
			for concurrent.Sleep(c.ctx, 10*time.Millisecond) {
				ctx, cancel := context.WithTimeout(context.WithoutCancel(c.ctx), time.Minute)
				c.record(call(ctx))
				cancel()
			}
		})
	}
	return c
}

func (c *Calls) record(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil {
		c.failures = append(c.failures, err)
		return
	}
	c.succeeded++
}

func (c *Calls) successes() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.succeeded
}

// Await waits until n more calls have succeeded.
func (c *Calls) Await(n int) {
	c.t.Helper()
	want := c.successes() + n
	testutil.Eventually(c.t, time.Minute, func() error {
		if got := c.successes(); got < want {
			return fmt.Errorf("%d calls have succeeded, want %d", got, want)
		}
		return nil
	})
}

// RequireNoFailure stops the clients, and fails the test if a call has failed.
func (c *Calls) RequireNoFailure() {
	c.t.Helper()
	c.Stop()
	c.t.Logf("%d calls succeeded, and %d failed", c.successes(), len(c.failures))
	for _, err := range c.failures[:min(5, len(c.failures))] {
		c.t.Errorf("a call failed: %v", err)
	}
}
