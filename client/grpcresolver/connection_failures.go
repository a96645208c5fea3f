package grpcresolver

import (
	"maps"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/lb/roster"
	"github.com/musterhq/muster/registry"
)

// connectionFailures remembers to which instances gRPC could not connect. gRPC keeps trying, so it
// may since have connected to another process at the same address. It is safe for concurrent use.
type connectionFailures struct {
	mu      sync.Mutex
	endedAt map[string]time.Time // by instance ID; zero while the connection still fails
}

// set records which instances can't be reached now.
func (f *connectionFailures) set(unreachable []*registry.Instance) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for id, endedAt := range f.endedAt {
		if endedAt.IsZero() {
			f.endedAt[id] = time.Now()
		}
	}
	for _, i := range unreachable {
		if f.endedAt == nil {
			f.endedAt = map[string]time.Time{}
		}
		f.endedAt[i.ID] = time.Time{}
	}
}

// within is an [expired.FailedWithin].
func (f *connectionFailures) within(id string, d time.Duration) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	endedAt, failed := f.endedAt[id]
	return failed && (endedAt.IsZero() || time.Since(endedAt) <= d)
}

// forgetOthers forgets the instances that are not among the registered ones.
func (f *connectionFailures) forgetOthers(registered roster.List) {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.endedAt, func(id string, _ time.Time) bool { return registered.Find(id) == nil })
}
