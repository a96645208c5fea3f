package catalog

import (
	"cmp"
	"context"
	"math"
	"slices"
	"sync"
	"sync/atomic"
)

// Catalog holds the newest [State]. One goroutine publishes states, and any number of goroutines
// read them, wait for an index or subscribe to changes. Slow readers never block the publisher.
type Catalog struct {
	state         atomic.Pointer[State]
	waiters       waiters
	subscriptions subscriptions
}

// New returns a Catalog that holds s.
func New(s *State) *Catalog {
	c := &Catalog{}
	c.state.Store(s)
	return c
}

// State returns the newest State. It takes no lock.
func (c *Catalog) State() *State { return c.state.Load() }

// Publish replaces the State. Then it notifies the subscribers of the changed services and the
// goroutines that wait for its index. The index must not decrease.
func (c *Catalog) Publish(next *State, changed []string) {
	previous := c.state.Swap(next)
	// The maintenance of a host can change without any service.
	// Subscribers of all services are notified then too.
	if len(changed) > 0 || next.ChangeIndex() > previous.ChangeIndex() {
		c.subscriptions.notify(changed)
	}
	c.waiters.notify(next.Index())
}

// WaitForIndex waits until the index of the newest State is at least the given one.
// It returns the error of ctx if ctx ends before.
func (c *Catalog) WaitForIndex(ctx context.Context, index uint64) error {
	if c.State().Index() >= index {
		return nil
	}
	w := c.waiters.add(index)
	if c.State().Index() >= index {
		// The index may have been published before the waiter was added. Then the publisher does
		// not close the channel.
		c.waiters.remove(w)
		return nil
	}
	select {
	case <-w.reached:
		return nil
	case <-ctx.Done():
		c.waiters.remove(w)
		return ctx.Err()
	}
}

// waiters are the goroutines that wait for an index.
type waiters struct {
	// lowest is not higher than any index in the queue, so the publisher needs the lock only if it
	// has to notify. No waiter is missed: the waiter sets lowest before it checks the State, and
	// the publisher stores the State before it reads lowest.
	lowest atomic.Uint64

	mu    sync.Mutex
	queue []waiter // sorted, the highest index first
}

type waiter struct {
	index   uint64
	reached chan struct{} // closed by the publisher
}

func (w *waiters) add(index uint64) waiter {
	added := waiter{index: index, reached: make(chan struct{})}
	w.mu.Lock()
	defer w.mu.Unlock()
	at, _ := slices.BinarySearchFunc(w.queue, index, func(w waiter, index uint64) int {
		return cmp.Compare(index, w.index)
	})
	w.queue = slices.Insert(w.queue, at, added)
	w.updateLowest()
	return added
}

func (w *waiters) remove(removed waiter) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if at := slices.Index(w.queue, removed); at >= 0 {
		w.queue = slices.Delete(w.queue, at, at+1)
		w.updateLowest()
	}
}

func (w *waiters) notify(index uint64) {
	if index < w.lowest.Load() {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for n := len(w.queue) - 1; n >= 0 && w.queue[n].index <= index; n-- {
		close(w.queue[n].reached)
		w.queue = slices.Delete(w.queue, n, n+1)
	}
	w.updateLowest()
}

func (w *waiters) updateLowest() {
	lowest := uint64(math.MaxUint64)
	if n := len(w.queue); n > 0 {
		lowest = w.queue[n-1].index
	}
	w.lowest.Store(lowest)
}
