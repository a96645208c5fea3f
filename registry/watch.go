package registry

import (
	"context"
	"iter"
	"slices"
)

// Snapshot is a copy of one service at one index. Its instances share their tags, maps and checks with all readers: do not
// change these.
type Snapshot struct {
	Service string

	// Index is that of the last change of the service. If the service does not exist, it is an index at which the
	// service had disappeared, or 0 if the watch has never seen it. It never decreases within a watch.
	Index uint64

	Instances []Instance // with any status, sorted by ID
}

// Watch yields the current version of a service, even if the service does not exist, and then newer versions until ctx
// ends. A slow consumer skips versions but always gets the newest one, and never blocks a writer.
//
// The errors are always nil. They exist because the watch of the Go SDK, which has the same form, can fail.
func (r *Registry) Watch(ctx context.Context, service string) iter.Seq2[Snapshot, error] {
	return func(yield func(Snapshot, error) bool) {
		existed := false
		for first := true; ctx.Err() == nil; first = false {
			services := r.services.Load()
			s := services.get(service)
			snapshot := Snapshot{Service: service, Instances: Query{Status: StatusAny}.selectFrom(s)}
			changed := services.added
			if s != nil {
				snapshot.Index, changed = s.index, s.changed
			} else if existed {
				snapshot.Index = services.index
			}
			if (first || existed || s != nil) && !yield(snapshot, nil) {
				return
			}
			existed = s != nil
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
	}
}

// WatchAll is like [Registry.Watch] for the instances of all services, sorted by service and ID. Do not change them. Each
// version is a new list of all instances, so the consumer of a large registry should pause between versions.
func (r *Registry) WatchAll(ctx context.Context) iter.Seq[[]*Instance] {
	return func(yield func([]*Instance) bool) {
		for ctx.Err() == nil {
			services := r.services.Load()
			var instances []*Instance
			for s := range services.all {
				instances = slices.AppendSeq(instances, s.all)
			}
			if !yield(instances) {
				return
			}
			select {
			case <-services.changed:
			case <-ctx.Done():
			}
		}
	}
}
