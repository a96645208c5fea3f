package consensus

import (
	"context"
	"fmt"
	"sync"

	"github.com/musterhq/muster/api/fault"
)

// errStopping is the error of requests to a closed coalescer.
var errStopping = fmt.Errorf("%w: this node is shutting down", fault.ErrNoLeader)

// coalescer lets concurrent requests share calls of one function. Such a call is a round, and only
// one runs at a time. A request gets the result of a round that started after the request.
type coalescer[T any] struct {
	do func(context.Context) (T, error)

	mu      sync.Mutex
	next    *round[T]          // for the requests since the current round started; nil if there are none
	cancel  context.CancelFunc // of the current round; nil if there is none
	closed  bool
	running sync.WaitGroup
}

type round[T any] struct {
	done   chan struct{}
	result T
	err    error
}

func newCoalescer[T any](do func(context.Context) (T, error)) *coalescer[T] {
	return &coalescer[T]{do: do}
}

// ask returns the result of a round that starts after the call.
func (c *coalescer[T]) ask(ctx context.Context) (result T, err error) {
	r, err := c.join()
	if err != nil {
		return result, err
	}
	select {
	case <-r.done:
		return r.result, r.err
	case <-ctx.Done():
		return result, ctx.Err()
	}
}

// join returns the next round, and starts it if there is no current one.
func (c *coalescer[T]) join() (*round[T], error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, errStopping
	}
	if c.next == nil {
		c.next = &round[T]{done: make(chan struct{})}
	}
	if c.cancel == nil {
		// Requests share a round, so the context of one request must not cancel it.
		ctx, cancel := context.WithCancel(context.Background())
		c.cancel = cancel
		c.running.Go(func() { c.run(ctx) })
	}
	return c.next, nil
}

// run does rounds as long as there are requests.
func (c *coalescer[T]) run(ctx context.Context) {
	for r := c.start(); r != nil; r = c.start() {
		r.result, r.err = c.do(ctx)
		close(r.done)
	}
}

// start makes the next round the current one. It returns nil if there are no requests.
func (c *coalescer[T]) start() *round[T] {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.next
	c.next = nil
	if r == nil {
		c.cancel()
		c.cancel = nil
	}
	return r
}

// close cancels the current round and waits for it.
func (c *coalescer[T]) close() {
	c.mu.Lock()
	c.closed = true
	if c.cancel != nil {
		c.cancel()
	}
	c.mu.Unlock()
	c.running.Wait()
}
