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
	// Advancing the iterator acknowledges the previous snapshot. This tells the registry that the
	// caller has stopped using any removed instances, so apply each snapshot before reading the
	// next one.
	Watch(ctx context.Context, service string) iter.Seq2[registry.Snapshot, error]

	// DelayAcknowledgement makes a draining instance wait for this client's in-flight calls. A drain
	// completes when clients acknowledge that they have seen the instance's removal. This method
	// holds back the acknowledgment of the service's latest snapshot until acknowledge is called.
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

	// CallCounter returns the counter that collects call statistics for the registry. It returns
	// nil if reporting is disabled. Treat the result as opaque; its methods are not a stable API.
	CallCounter() *traffic.Counter

	// Logger returns the logger for warnings about the instances.
	Logger() *slog.Logger
}

// AddCacheError adds context to the error from a failed call. If the source cannot update its
// cached instances, AddCacheError appends the reason (see [Source.CacheError]) to err. Otherwise,
// or if source is nil, it returns err unchanged.
//
// A stale cache is often the root cause. For example, if the client's token expires, the cache
// stops updating, and calls to an instance that no longer exists fail with "connection refused".
//
// AddCacheError also calls [Source.Revalidate], in case the source has not noticed the problem yet.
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
