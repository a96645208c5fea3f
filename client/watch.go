package client

import (
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

// Watch yields a snapshot of a service with instances of every status, and another one after each
// change, until ctx ends. If the service does not exist, the snapshot is empty. A slow consumer
// misses intermediate snapshots, but never the newest. If no node responds within a second, the
// first snapshot is what the cache holds.
//
// Watch also yields errors, and continues afterwards:
//
//   - [ErrLost] if no node responds or accepts the token. The last snapshot may be outdated. If
//     there was none, the watch first yields what the cache holds.
//   - [ErrForbidden] if the token may not read the service, and [ErrTooLarge] if the service is too
//     large.
//   - [ErrNewHistory] if the next snapshot may be older than the last one.
//
// After [Client.Close], the watch ends with [ErrClosed].
//
// All watches of a client share one stream, which continues on another node without missing
// changes. The client acknowledges a change when the consumer asks for the next one, so a drain
// waits until the consumer has handled it.
func (c *Client) Watch(ctx context.Context, service string) iter.Seq2[registry.Snapshot, error] {
	service = registry.FoldName(service)
	return func(yield func(registry.Snapshot, error) bool) {
		if err := c.checkRead(service); err != nil {
			yield(registry.Snapshot{}, err)
			return
		}
		w, err := c.cache.addWatcher(service)
		if err != nil {
			yield(registry.Snapshot{}, err)
			return
		}
		defer c.cache.removeWatcher(w)
		overdue := time.After(refreshTimeout)
		for {
			snapshot, ok, err := c.cache.next(w)
			if ctx.Err() != nil {
				return
			}
			if c.ctx.Err() != nil {
				yield(registry.Snapshot{}, ErrClosed)
				return
			}
			if ok {
				if !yield(snapshot, err) {
					return
				}
				continue
			}
			select {
			case <-w.wake:
			case <-overdue:
				if _, written := c.calls.LastWrite(); c.cache.stopWaiting(w.service, written) {
					c.cache.setOutdated(fmt.Errorf("no node has responded for %q within %s", service, refreshTimeout))
				}
			case <-ctx.Done():
			case <-c.ctx.Done():
			}
		}
	}
}

// watcher is a running watch of a service. Its fields are guarded by the lock of the cache.
type watcher struct {
	service    *cachedService
	wake       chan struct{}
	changed    bool // there is a snapshot that the consumer has not seen
	newHistory bool // the next snapshot is from another history

	lossReported, refusalReported bool

	// The lowest index of a change that waits for the consumer, and of one that the consumer
	// handles now. 0 means none.
	waiting, handling uint64
}

func (c *cache) addWatcher(service string) (*watcher, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s, ok := c.useLocked(service)
	if !ok {
		return nil, fmt.Errorf("%w: cannot watch %q besides %d others", ErrTooMany, service, maxServices)
	}
	w := &watcher{service: s, wake: make(chan struct{}, 1), changed: s.data != nil}
	s.watchers[w] = struct{}{}
	return w, nil
}

func (c *cache) removeWatcher(w *watcher) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(w.service.watchers, w)
	if len(w.service.watchers) == 0 {
		concurrent.Notify(c.subscriptionsChanged)
	}
	w.service.lastUsed = time.Now()
	concurrent.Notify(c.ackReady)
}

// stopWaiting makes the cached data of a service usable if the stream has not delivered it yet, and
// reports whether that is so. The data must include the writes of the client up to the index
// written, and what it has read.
func (c *cache) stopWaiting(s *cachedService, written uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	s.overdue = !s.streamed && s.data != nil && s.version.index >= max(written, s.minIndex)
	return s.overdue
}

// dataChanged notifies the consumer of a change whose index is at least from.
func (w *watcher) dataChanged(from uint64) {
	w.changed = true
	if w.waiting == 0 {
		w.waiting = from
	}
	concurrent.Notify(w.wake)
}

// available records that the stream delivers the service again.
func (w *watcher) available() {
	w.lossReported = false
	w.refusalReported = false
	if w.changed || w.newHistory {
		concurrent.Notify(w.wake)
	}
}

// next returns what to yield next; ok is false if there is nothing. By calling it, the consumer
// confirms that it has handled the last snapshot.
func (c *cache) next(w *watcher) (_ registry.Snapshot, ok bool, _ error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if w.handling != 0 {
		w.handling = 0
		concurrent.Notify(c.ackReady)
	}
	s := w.service
	switch {
	case w.newHistory && s.streamed:
		w.newHistory = false
		w.changed = true
		return registry.Snapshot{}, true, fmt.Errorf("%w: service %q", ErrNewHistory, s.name)
	case w.changed && s.data != nil && (s.streamed || s.overdue || c.unavailable != nil):
		w.changed = false
		w.handling = w.waiting
		w.waiting = 0
		return s.data.copySnapshot(), true, nil
	case s.excluded != nil && !w.refusalReported:
		w.refusalReported = true
		return registry.Snapshot{}, true, s.excluded
	case c.unavailable != nil && !w.lossReported:
		w.lossReported = true
		return registry.Snapshot{}, true, fmt.Errorf("%w: %w", ErrLost, c.unavailable)
	}
	return registry.Snapshot{}, false, nil
}
