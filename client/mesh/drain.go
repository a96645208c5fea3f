package mesh

import (
	"context"
	"errors"
	"iter"
	"sync"
	"time"

	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// poolSource is a source that passes instances on to the balancer and closes the connections of removed instances.
type poolSource struct {
	lb.Source
	pools *pools
}

// Discover returns an error, because the snapshots of Watch already have what the source returns.
func (s poolSource) Discover(context.Context, string) ([]registry.Instance, error) {
	return nil, errors.ErrUnsupported
}

// CurrentSnapshot implements [lb.Snapshotter] if the source does. The pools must accept the instances before the watch has them.
func (s poolSource) CurrentSnapshot(service string) (snapshot registry.Snapshot, next *registry.Change) {
	if source, ok := s.Source.(lb.Snapshotter); ok {
		if snapshot, next = source.CurrentSnapshot(service); next != nil {
			s.pools.update(service, snapshot.Instances, true)
		}
	}
	return snapshot, next
}

// maxDrainTime limits how long the confirmation of a removal waits for running requests. It is long enough for a busy
// server to read a request that was sent before the removal. A slow response must not delay the drain of the instance
// for longer.
const maxDrainTime = 5 * time.Second

// Watch passes on the snapshots of the source. It confirms the removal of an instance to the source only when no
// request to the instance waits for a response. Otherwise a server that shuts down after the confirmation could close a
// connection that looks idle, although a request is in flight.
//
// A watch confirms a snapshot when it asks for the next one, and all watches of a consumer must confirm. So after a
// removal, Watch continues with a new watch and keeps the old one open, without asking for more, until the requests are
// done.
func (s poolSource) Watch(ctx context.Context, service string) iter.Seq2[registry.Snapshot, error] {
	return func(yield func(registry.Snapshot, error) bool) {
		defer s.pools.update(service, nil, false)
		var draining sync.WaitGroup
		defer draining.Wait()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		w := s.startWatch(ctx, service)
		defer func() { w.stop() }()
		for {
			snapshot, err, ok := w.next()
			if !ok || !yield(snapshot, err) {
				return
			}
			if err != nil && !errors.Is(err, registry.ErrServiceNotFound) && !errors.Is(err, registry.ErrNoHealthyInstances) {
				continue // The last instances stay in use.
			}
			idle := s.pools.update(service, snapshot.Instances, true)
			w.markCurrent()
			if _, watched := s.Source.(lb.Watcher); watched && len(idle) > 0 { // A poll confirms nothing.
				old, next := w, s.startWatch(ctx, service)
				draining.Go(func() { old.drain(ctx, idle, next) })
				w = next
			}
		}
	}
}

// watchSession is one watch of the source.
type watchSession struct {
	next        func() (registry.Snapshot, error, bool)
	stop        func()
	current     chan struct{} // closed when a snapshot of this watch is in use
	markCurrent func()
}

func (s poolSource) startWatch(ctx context.Context, service string) *watchSession {
	w := &watchSession{current: make(chan struct{})}
	w.markCurrent = sync.OnceFunc(func() { close(w.current) })
	w.next, w.stop = iter.Pull2(lb.Watch(ctx, s.Source, service))
	return w
}

// drain stops the watch when all idle channels are closed or maxDrainTime has passed, but not before a snapshot of the
// next watch is in use.
func (w *watchSession) drain(ctx context.Context, idle []<-chan struct{}, next *watchSession) {
	defer w.stop()
	limit, cancel := context.WithTimeout(ctx, maxDrainTime)
	defer cancel()
	for _, ch := range idle {
		select {
		case <-ch:
		case <-limit.Done():
		}
	}
	select {
	case <-next.current:
	case <-ctx.Done():
	}
}
