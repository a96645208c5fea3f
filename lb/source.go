package lb

import (
	"context"
	"fmt"
	"iter"
	"log/slog"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/lb/traffic"
	"github.com/musterhq/muster/mtls"
	"github.com/musterhq/muster/registry"
)

// Source is the registry interface used by this package and by the mesh and grpcresolver packages.
// The SDK client implements it, and [Local] adapts an in-process registry. All methods must be safe
// for concurrent use, and only Watch may block.
type Source interface {
	// Watch yields the current snapshot of a service, and then a new snapshot after each change,
	// until ctx is done. Snapshots include unhealthy instances. An error does not end the watch; it
	// means that the last snapshot may be stale.
	//
	// The consumer must apply each snapshot before continuing the loop, because continuing
	// acknowledges the snapshot. An acknowledgement tells the registry that the consumer has
	// stopped using any removed instances.
	Watch(ctx context.Context, service string) iter.Seq2[registry.Snapshot, error]

	// DelayAcknowledgement postpones acknowledging the service's latest snapshot until the returned
	// function is called. Use it to make a drain wait for calls that are still in flight to a
	// removed instance.
	DelayAcknowledgement(service string) (acknowledge func())

	// CacheError returns an error that explains why the cached instances of a service may be stale,
	// or nil if they are current.
	CacheError(service string) error

	// Revalidate notifies the source that a connection or call to the service failed, or that no
	// instance was available. The source may respond by checking whether its cache is stale.
	Revalidate(service string)

	// Identity returns the caller's mTLS identity, or nil if the caller uses plaintext. Treat the
	// result as opaque; its methods are not a stable API.
	Identity() *mtls.Identity

	// CallCounter returns the counter for the call statistics that the client reports to the
	// registry, or nil if reporting is disabled. Treat the result as opaque; its methods are not a
	// stable API.
	CallCounter() *traffic.Counter

	// Logger returns the logger for warnings about the instances.
	Logger() *slog.Logger
}

// AddCacheError annotates err, the error from a failed call, with the result of
// [Source.CacheError], if any. This can reveal the root cause. For example, an expired token can
// stop the cache from updating, so that calls go to a removed instance and fail with only
// "connection refused".
//
// Because the source may not know yet that its cache is stale, AddCacheError also calls
// [Source.Revalidate]. If source is nil, err is returned unchanged.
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
func (local) Identity() *mtls.Identity           { return nil }
func (local) CallCounter() *traffic.Counter      { return nil }
func (local) Logger() *slog.Logger               { return slog.New(slog.DiscardHandler) }
