package registry

import (
	"context"
	"iter"
	"slices"
	"sync/atomic"
)

// Snapshot is a copy of one service at one index.
// Its instances share their tags, maps and checks with all readers: do not change these.
type Snapshot struct {
	Service string // in lower case

	// Index is the index of the last change of the service. If the service has disappeared, Index
	// is an index at which it was gone. If the watch has never seen the service, Index is 0. It
	// never decreases within a watch.
	Index uint64

	Instances []Instance // with any status, sorted by ID

	// Policy is nil if the service has none. A [Registry] also leaves it out while the service has no
	// instances. It is shared like the tags.
	Policy *Policy

	// Next tells a balancer that the snapshot is outdated before a watch does. Only lb.Local sets it.
	Next *Change `json:"-"`
}

// Change is a future change of a [Registry]. It is safe for concurrent use.
type Change struct {
	happened atomic.Bool   // A load is several times faster than a test of the channel.
	done     chan struct{} // closed when it has happened
}

func newChange() *Change { return &Change{done: make(chan struct{})} }

func (c *Change) announce() {
	c.happened.Store(true)
	close(c.done)
}

// Happened reports whether the change has happened. It is true by the time that the method which
// makes the change returns. It is false for a nil Change.
func (c *Change) Happened() bool { return c != nil && c.happened.Load() }

// Done returns a channel that is closed when the change has happened.
func (c *Change) Done() <-chan struct{} { return c.done }

// Snapshot returns the current version of a service, even if the service does not exist, and its
// next change that watchers see. While the service does not exist, any new service counts as such a
// change.
func (r *Registry) Snapshot(service string) (snapshot Snapshot, next *Change) {
	return r.services.Load().snapshot(service)
}

func (v *registryVersion) snapshot(service string) (snapshot Snapshot, next *Change) {
	service = FoldName(service)
	s := v.get(service)
	snapshot = Snapshot{Service: service, Instances: Query{Status: StatusAny}.selectFrom(s)}
	if s == nil {
		return snapshot, v.added
	}
	snapshot.Index = s.index
	snapshot.Policy = v.policies[service]
	return snapshot, s.next
}

// Watch yields the current version of a service, even if the service does not exist, and then newer
// versions until ctx ends. A slow consumer skips versions but always gets the newest one, and never
// blocks a writer.
//
// The errors are always nil. They exist because the watch of the Go SDK, which has the same form,
// can fail.
func (r *Registry) Watch(ctx context.Context, service string) iter.Seq2[Snapshot, error] {
	return func(yield func(Snapshot, error) bool) {
		existed := false
		for first := true; ctx.Err() == nil; first = false {
			services := r.services.Load()
			snapshot, next := services.snapshot(service)
			exists := len(snapshot.Instances) > 0
			if existed && !exists {
				snapshot.Index = services.index
			}
			// While the service does not exist, the addition of any other service wakes the watch.
			stillMissing := !first && !existed && !exists
			if !stillMissing && !yield(snapshot, nil) {
				return
			}
			existed = exists
			select {
			case <-next.done:
			case <-ctx.Done():
			}
		}
	}
}

// WatchAll is like [Registry.Watch] for the instances of all services, sorted by service and ID. Do
// not change them. Each version is a new list of all instances, so the consumer of a large registry
// should pause between versions.
func (r *Registry) WatchAll(ctx context.Context) iter.Seq[[]*Instance] {
	return func(yield func([]*Instance) bool) {
		for ctx.Err() == nil {
			services := r.services.Load()
			var instances []*Instance
			for s := range services.ScanValues {
				instances = slices.AppendSeq(instances, s.ScanValues)
			}
			if !yield(instances) {
				return
			}
			select {
			case <-services.next.done:
			case <-ctx.Done():
			}
		}
	}
}
