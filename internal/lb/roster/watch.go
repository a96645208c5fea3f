package roster

import (
	"context"
	"iter"
	"net"
	"reflect"
	"strconv"

	"github.com/musterhq/muster/registry"
)

// Snapshot is a [registry.Snapshot] whose instances are shared.
type Snapshot struct {
	Instances List
	Policy    *registry.Policy // can be nil
	Next      *registry.Change // see [registry.Snapshot.Next]
}

// Source is the part of an lb.Source that [Watch] needs.
type Source interface {
	Watch(ctx context.Context, service string) iter.Seq2[registry.Snapshot, error]
}

// Sharer lets [Watch] read the lists of a source, whose own Watch has to copy all instances for
// each change. The source embeds it, which adds nothing to its public API.
type Sharer struct {
	source Source
	watch  func(ctx context.Context, service string) iter.Seq2[Snapshot, error]
}

// NewSharer returns the Sharer of a source. watch must have the contract of the source's Watch.
func NewSharer(source Source, watch func(ctx context.Context, service string) iter.Seq2[Snapshot, error]) Sharer {
	return Sharer{source, watch}
}

func (s Sharer) sharer() Sharer { return s }

// Watch is like the Watch of a source, but consecutive snapshots share their unchanged instances.
// A snapshot that comes with an error has no meaning.
func Watch(ctx context.Context, source Source, service string) iter.Seq2[Snapshot, error] {
	// A wrapper that embeds the source has its method too, but may have a Watch of its own.
	if s, ok := source.(interface{ sharer() Sharer }); ok && s.sharer().source == source {
		return s.sharer().watch(ctx, service)
	}
	return func(yield func(Snapshot, error) bool) {
		var last Snapshot
		for snapshot, err := range source.Watch(ctx, service) {
			if err == nil {
				last = Share(snapshot, last.Instances)
			}
			if !yield(last, err) {
				return
			}
		}
	}
}

// Share converts a snapshot, whose instances can be in any order. It reuses the equal instances of
// an earlier list, and copies the others, so that none of them keeps the whole snapshot in memory.
// An instance without an ID gets the default one.
func Share(snapshot registry.Snapshot, earlier List) Snapshot {
	instances := make([]*registry.Instance, len(snapshot.Instances))
	for n := range snapshot.Instances {
		i := &snapshot.Instances[n]
		if i.ID == "" {
			i = new(*i)
			i.ID = net.JoinHostPort(i.Address, strconv.Itoa(i.Port))
		}
		if instances[n] = earlier.Find(i.ID); !reflect.DeepEqual(instances[n], i) {
			instances[n] = new(*i)
		}
	}
	return Snapshot{Instances: ListOf(instances), Policy: snapshot.Policy, Next: snapshot.Next}
}
