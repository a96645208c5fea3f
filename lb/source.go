package lb

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

// Source provides the instances of services. Discover returns the instances that can be called. If
// there are none, its error matches [registry.ErrServiceNotFound] or
// [registry.ErrNoHealthyInstances]. Any other error means that the instances are unknown.
type Source interface {
	Discover(ctx context.Context, service string) ([]registry.Instance, error)
}

// Watcher is an optional interface of a [Source].
// The balancer then watches the source instead of polling it.
//
// Watch yields the current instances of a service in every status, and again after each change,
// until ctx ends. An error between snapshots means that the last snapshot may be out of date,
// unless it says that there are no instances; see [Source]. The watch continues after it.
//
// The balancer uses a snapshot before it asks for the next one.
// So a request for the next snapshot acknowledges the last one.
type Watcher interface {
	Watch(ctx context.Context, service string) iter.Seq2[registry.Snapshot, error]
}

// Snapshotter is an optional interface of a [Watcher] whose instances are in memory. With it, a
// call sees every change that was made before it, without waiting for the watch.
//
// CurrentSnapshot is like [registry.Registry.Snapshot], and must neither block nor call the
// balancer. Its instances are used without asking Discover. A nil change means that the source does
// not support it.
type Snapshotter interface {
	CurrentSnapshot(service string) (snapshot registry.Snapshot, next *registry.Change)
}

// Cache is an optional interface of a [Watcher] that keeps a copy of a remote registry. The client
// of the SDK implements it, and so does a source that embeds the client.
type Cache interface {
	// CacheError returns why the instances of a service may be outdated, or nil.
	CacheError(service string) error

	// DelayAcknowledgement takes over the acknowledgement of the snapshot that a watch of a service
	// has just yielded.
	DelayAcknowledgement(service string) (acknowledge func())

	// Logger returns the logger for warnings about the instances.
	Logger() *slog.Logger
}

// AddCacheError returns the error of a call together with the error of its source, if that is an
// outdated [Cache]. A call to an instance that is long gone fails with "connection refused", but
// the cause may be an expired token.
func AddCacheError(err error, source Source, service string) error {
	if cache, ok := source.(Cache); ok {
		if outdated := cache.CacheError(service); outdated != nil {
			return fmt.Errorf("%w; %w", err, outdated)
		}
	}
	return err
}

// pollInterval is the time between two requests to a source that is polled, and the pause before a
// watch is restarted.
const pollInterval = time.Second

// Watch watches a service of a source. A source that is no [Watcher] is polled every second. Errors
// mean the same as those of a [Source], and come without instances.
//
// An instance of a Watcher can be called only if both the snapshot and Discover have it. So a
// source can embed another one and override only Discover, for example to leave out instances. If
// Discover does not know the instances, those of the snapshot are used.
func Watch(ctx context.Context, source Source, service string) iter.Seq2[registry.Snapshot, error] {
	watcher, ok := source.(Watcher)
	if !ok {
		return poll(ctx, source, service)
	}
	return func(yield func(registry.Snapshot, error) bool) {
		for snapshot, err := range watcher.Watch(ctx, service) {
			if err == nil {
				snapshot.Instances = discovered(ctx, source, service, snapshot.Instances)
			} else {
				snapshot.Instances = nil
			}
			if !yield(snapshot, err) {
				return
			}
		}
	}
}

func poll(ctx context.Context, source Source, service string) iter.Seq2[registry.Snapshot, error] {
	return func(yield func(registry.Snapshot, error) bool) {
		for {
			snapshot := registry.Snapshot{Service: service}
			instances, err := source.Discover(ctx, service)
			if err != nil {
				instances = nil
			}
			for _, i := range instances {
				snapshot.Instances = append(snapshot.Instances, asHealthy(i))
			}
			if !yield(snapshot, err) || !concurrent.Sleep(ctx, pollInterval) {
				return
			}
		}
	}
}

// isEmpty reports whether the error of a source means that no instance can be called.
func isEmpty(err error) bool {
	return errors.Is(err, registry.ErrServiceNotFound) || errors.Is(err, registry.ErrNoHealthyInstances)
}

// asHealthy sets the status of an instance that Discover has returned. Custom sources may omit it.
func asHealthy(i registry.Instance) registry.Instance {
	i.Status = registry.Healthy
	i.Expired = false
	i.Maintenance = registry.Maintenance{}
	return i
}

// discovered returns the instances of a snapshot, and those that can be called as Discover
// describes them. Instances that Discover leaves out get an unknown status.
func discovered(ctx context.Context, source Source, service string, snapshot []registry.Instance) []registry.Instance {
	list, err := source.Discover(ctx, service)
	if err != nil && !isEmpty(err) {
		return snapshot
	}
	callable := make(map[string]*registry.Instance, len(list))
	for n := range list {
		callable[endpointID(&list[n])] = &list[n]
	}
	instances := slices.Clone(snapshot)
	for n := range instances {
		i := &instances[n]
		if !i.Discoverable() {
			continue
		}
		if c := callable[endpointID(i)]; c != nil {
			*i = asHealthy(*c)
		} else {
			i.Status = registry.Unknown
		}
	}
	return instances
}

// Local returns a source for an in-memory registry. It is a [Watcher] and a [Snapshotter].
func Local(reg *registry.Registry) Source { return local{reg} }

type local struct{ *registry.Registry }

func (l local) Discover(_ context.Context, service string) ([]registry.Instance, error) {
	return l.Registry.Discover(service)
}

// CurrentSnapshot has a name of its own, so that a source that embeds a registry and overrides
// Discover is no [Snapshotter].
func (l local) CurrentSnapshot(service string) (registry.Snapshot, *registry.Change) {
	return l.Snapshot(service)
}
