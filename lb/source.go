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

// Source is everything that this package and packages mesh and grpcresolver need from a registry.
// The client of the SDK is a Source, and [Local] returns one. All methods are safe for concurrent
// use. Only Watch may block.
type Source interface {
	// Watch yields the instances of a service in every status, and again after each change, until
	// ctx ends. An error means that the last snapshot may be outdated. The watch continues after it.
	//
	// A consumer uses a snapshot before it asks for the next one.
	// So a request for the next snapshot acknowledges the last one.
	Watch(ctx context.Context, service string) iter.Seq2[registry.Snapshot, error]

	// DelayAcknowledgement takes over the acknowledgement of the snapshot that a watch of a service
	// has just yielded.
	DelayAcknowledgement(service string) (acknowledge func())

	// CacheError returns why the instances of a service may be outdated, or nil.
	CacheError(service string) error

	// Revalidate tells the source that a connection or a call to a service has failed, or has found no
	// instance. The source may then check whether its instances are outdated.
	Revalidate(service string)

	// Identity returns the caller's identity for mutual TLS, or nil if it calls in plain text.
	// Only pass the result on: its methods are not a stable API.
	Identity() *mtls.Identity

	// CallCounter returns the counter for the call reports, or nil if calls are not reported.
	// Only pass the result on: its methods are not a stable API.
	CallCounter() *traffic.Counter

	// Logger returns the logger for warnings about the instances.
	Logger() *slog.Logger
}

// AddCacheError returns the error of a call together with the reason why the instances of its
// source may be outdated, if there is one. A call to an instance that is long gone fails with
// "connection refused", but the cause may be an expired token. The source may not know yet that
// it is outdated, so AddCacheError also calls [Source.Revalidate]. The source may be nil.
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

// Local returns a source for a registry in this process. A call sees every change that was made
// before it. The source has no identity, reports no calls and logs nothing.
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
