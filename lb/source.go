package lb

import (
	"context"
	"fmt"
	"iter"
	"log/slog"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

// Source provides service instances from the registry to this package and to the mesh and
// grpcresolver packages. The SDK client implements Source. To use an in-process registry, call
// [Local].
//
// Applications should not implement Source, because it may gain methods in any release. To wrap a
// source, embed it.
//
// All methods must be safe for concurrent use. Methods other than Watch must not block.
type Source interface {
	// Watch yields the current snapshot of a service, and then a new snapshot after each change,
	// until ctx is done. Snapshots include unhealthy instances. An error does not end the watch; it
	// means that the last snapshot may be stale.
	//
	// Advancing the iterator acknowledges the previous snapshot. This tells the registry that the
	// caller has stopped using any removed instances, so apply each snapshot before reading the
	// next one.
	Watch(ctx context.Context, service string) iter.Seq2[registry.Snapshot, error]

	// DelayAcknowledgement postpones acknowledging the current snapshot until the returned function
	// is called, so that in-flight calls to a draining instance can finish. Call it inside a Watch
	// loop.
	//
	// A draining instance does not stop until watchers have acknowledged the snapshot that removes
	// it. By default, a Watch loop acknowledges a snapshot by asking for the next one.
	DelayAcknowledgement(service string) (acknowledge func())

	// CacheError returns an error that explains why the cached instances of a service may be stale,
	// or nil if they are current.
	CacheError(service string) error

	// Revalidate notifies the source that a connection or call to the service failed, or that no
	// instance was available. The source may respond by checking whether its cache is stale.
	Revalidate(service string)

	// Identity returns the caller's mTLS identity, or nil if the caller uses plaintext. The result
	// is opaque: only Muster's own packages can create and use it.
	Identity() any

	// CallCounter returns the collector for the call statistics that are reported to the registry,
	// or nil if reporting is disabled. The result is opaque, like that of Identity.
	CallCounter() any

	// Logger returns the logger to which warnings about instances are written.
	Logger() *slog.Logger
}

// AddCacheError annotates the error from a failed call if the source's cached instances may be
// stale. The result wraps both err and the error from [Source.CacheError]. If the cache is current
// or source is nil, err is returned unchanged.
//
// A stale cache is often the root cause of a failed call. For example, if the client's token
// expires, the cache stops updating. Calls may then go to an instance that no longer exists, and
// fail with "connection refused".
//
// AddCacheError first calls [Source.Revalidate], in case the source has not yet noticed that its
// cache is stale.
//
// It is for Muster's own use and may change in any release.
func AddCacheError(err error, source Source, service string) error {
	if source == nil {
		return err
	}
	source.Revalidate(service)
	if outdated := source.CacheError(service); outdated != nil {
		return fmt.Errorf("%w; %w", err, outdated)
	}
	return err
}

// Local returns a [Source] backed by an in-process registry. A balancer that uses this source sees
// registry changes immediately. The source has no mTLS identity, does not report call statistics,
// and discards log output.
func Local(reg *registry.Registry) Source { return local{reg} }

type local struct{ registry *registry.Registry }

func (l local) Watch(ctx context.Context, service string) iter.Seq2[registry.Snapshot, error] {
	return func(yield func(registry.Snapshot, error) bool) {
		var index uint64
		for ctx.Err() == nil {
			snapshot, next := l.registry.Snapshot(service)
			index = max(index, snapshot.Index) // A service that has left has the index 0.
			snapshot.Index = index
			snapshot.Next = next
			if !yield(snapshot, nil) || !concurrent.Receive(ctx, next.Done()) {
				return
			}
		}
	}
}

func (local) DelayAcknowledgement(string) func() { return func() {} }
func (local) CacheError(string) error            { return nil }
func (local) Revalidate(string)                  {}
func (local) Identity() any                      { return nil }
func (local) CallCounter() any                   { return nil }
func (local) Logger() *slog.Logger               { return slog.New(slog.DiscardHandler) }
