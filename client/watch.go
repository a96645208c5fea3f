package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/lb/roster"
	"github.com/musterhq/muster/registry"
)

// Watch returns an iterator that yields a snapshot of a service, followed by a new snapshot after
// each change, until ctx is done. Snapshots include all instances, regardless of status. If the
// service does not exist, the snapshot has no instances but may still have a policy. A slow
// consumer may miss intermediate snapshots, but always receives the latest one.
//
// The first snapshot reflects this client's own writes, unless all nodes are unreachable. If no
// fresh snapshot arrives within a second, Watch starts with a cached snapshot, as long as it
// includes those writes.
//
// Watch may also yield the following errors, none of which ends the iteration:
//
//   - [ErrUnreachable] if every node is unreachable or rejects the token. The last snapshot may be
//     stale. If this happens at the start of the watch, any cached snapshot is yielded before the
//     error.
//   - [ErrForbidden] if the token is not allowed to read the service.
//   - [ErrTooLarge] if the service exceeds the client's size limit.
//   - [ErrClusterReset] if the cluster was replaced, or was restored from older data. The next
//     snapshot may be older than the previous one. Until a replacement knows the service,
//     snapshots keep the cached instances that have no lease, and [Client.CacheError] says so.
//
// The following errors end the iteration:
//
//   - [registry.ErrInvalid] if the service name is invalid.
//   - [ErrTooManyServices] if the client is already watching too many services.
//   - [ErrClosed] if the client is closed.
//
// Handle each snapshot promptly. The client acknowledges a snapshot only when the consumer asks for
// the next one, and [Registration.Drain] waits for that acknowledgement. All of a client's watches
// share one stream, so a slow consumer also delays drains of the other watched services.
//
// If a node fails, the watch continues on another node without missing changes.
func (c *Client) Watch(ctx context.Context, service string) iter.Seq2[registry.Snapshot, error] {
	return watchAs(ctx, c, service, (*serviceData).copySnapshot)
}

// watchShared is [Client.Watch] for [roster.Watch].
func (c *Client) watchShared(ctx context.Context, service string) iter.Seq2[roster.Snapshot, error] {
	return watchAs(ctx, c, service, (*serviceData).shareSnapshot)
}

// watchAs implements [Client.Watch] for a type of snapshot.
func watchAs[S any](ctx context.Context, c *Client, service string, convert func(*serviceData) S) iter.Seq2[S, error] {
	service = registry.FoldName(service)
	return func(yield func(S, error) bool) {
		var none S
		if err := c.checkRead(service); err != nil {
			yield(none, err)
			return
		}
		w, err := c.cache.addWatcher(service)
		if err != nil {
			yield(none, err)
			return
		}
		defer c.cache.removeWatcher(w)
		for {
			data, err := c.awaitNext(ctx, w)
			if ctx.Err() != nil {
				return
			}
			snapshot := none
			if data != nil {
				snapshot = convert(data)
			}
			if !yield(snapshot, err) || errors.Is(err, ErrClosed) {
				return
			}
		}
	}
}

// awaitNext returns the next data or error for a watcher, or neither if ctx ends first.
func (c *Client) awaitNext(ctx context.Context, w *watcher) (*serviceData, error) {
	for c.ctx.Err() == nil {
		if data, err := c.cache.next(w); data != nil || err != nil {
			return data, err
		}
		var checkExclusion <-chan time.Time
		if w.reported == serviceExcluded {
			checkExclusion = time.After(jitter(exclusionCheckInterval))
		}
		select {
		case <-w.wake:
		case <-checkExclusion:
			c.readmit(ctx, w.service)
		case <-ctx.Done():
			return nil, nil
		case <-c.ctx.Done():
		}
	}
	return nil, ErrClosed
}

// watcher is a running watch of a service, or a call of Discover that waits. Only its own goroutine
// changes it, under the lock of the cache.
type watcher struct {
	service  *cachedService
	wake     chan struct{}
	required uint64       // what [cachedService.required] was at the start; 0 after the first data
	yielded  *serviceData // the last data for the consumer; nil at the start of an epoch
	inUse    *serviceData // the oldest data that the consumer may still use; nil before the first
	reported watchProblem
}

// watchProblem is why a watch gets no changes. The consumer gets one error for each problem.
type watchProblem int

const (
	noProblem watchProblem = iota
	serviceExcluded
	streamUnavailable
)

// addWatcher starts a watch. The error is [ErrTooManyServices].
func (c *cache) addWatcher(service string) (*watcher, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s, err := c.use(service)
	if err != nil {
		return nil, err
	}
	w := &watcher{service: s, wake: make(chan struct{}, 1), required: s.required}
	s.watchers[w] = struct{}{}
	if c.isBehind(w) {
		// The timer outlives the watcher, so that it also helps readers with shorter deadlines.
		time.AfterFunc(catchUpTime, func() { c.reopenIfBehind(w) })
	}
	return w, nil
}

func (c *cache) removeWatcher(w *watcher) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(w.service.watchers, w)
	w.service.lastUsed = time.Now()
	concurrent.Notify(c.ackReady)
}

// next returns the data or the error to yield next, or neither. By calling it, the consumer confirms
// that it has handled the last data.
func (c *cache) next(w *watcher) (*serviceData, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if w.yielded != nil && w.inUse != w.yielded {
		w.inUse = w.yielded
		concurrent.Notify(c.ackReady)
	}

	s := w.service
	switch data := s.readable(); {
	case data == nil || data == w.yielded:
		return nil, c.nextProblem(w)
	case c.isBehind(w):
		return nil, nil
	case w.yielded != nil && w.yielded.epoch != data.epoch:
		w.yielded = nil
		return nil, fmt.Errorf("%w: service %q", ErrClusterReset, s.name)
	default:
		w.required = 0
		w.yielded = data
		w.inUse = cmp.Or(w.inUse, data)
		w.reported = noProblem
		return data, nil
	}
}

// nextProblem returns the error of a problem that the consumer does not know yet, or nil.
// The caller must hold c.mu.
func (c *cache) nextProblem(w *watcher) (err error) {
	problem := noProblem
	if w.service.state == excluded {
		problem = serviceExcluded
		err = w.service.exclusion.reason
	} else if c.unavailable != nil {
		problem = streamUnavailable
		err = fmt.Errorf("%w: %w", ErrUnreachable, c.unavailable)
	}
	if problem == w.reported {
		return nil
	}
	w.reported = problem
	return err
}

// fallback returns the data for a reader that can't wait any longer, or nil.
func (c *cache) fallback(w *watcher) *serviceData {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isBehind(w) {
		return nil
	}
	return w.service.data
}
