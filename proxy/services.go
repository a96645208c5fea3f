package proxy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/traffic"
	"github.com/musterhq/muster/registry"
)

const (
	// lookupTimeout limits how long the first call to a service waits for the registry.
	lookupTimeout = 3 * time.Second

	// inUse is how long after its last call a service counts for the age of the cache. The mesh watches it for at least that long.
	inUse = 5 * time.Minute

	// maxUnknown limits the unknown services in the call reports, so that made-up names do not take the place of real ones.
	maxUnknown = 20
)

// services are the services that the proxy has called. Each name gets a watch, a balancer and metrics, so the proxy admits only
// names that the registry has confirmed. Otherwise callers could use up memory and watches with made-up names.
// Its methods are safe for concurrent use.
type services struct {
	client   *client.Client
	admitted sync.Map // name to *usage

	mu      sync.Mutex
	unknown []string // the services that were reported although the registry did not know them
}

type usage struct {
	lastCall atomic.Int64 // in Unix time
	always   bool         // whether the service is watched even without calls
}

// admit returns an error unless a service exists, or has existed at an earlier call.
func (s *services) admit(ctx context.Context, service string) error {
	u, ok := s.admitted.Load(service)
	if !ok {
		if err := s.lookUp(ctx, service); err != nil {
			return err
		}
		u, _ = s.admitted.LoadOrStore(strings.Clone(service), new(usage))
	}
	u.(*usage).lastCall.Store(time.Now().Unix())
	return nil
}

func (s *services) lookUp(ctx context.Context, service string) error {
	if !registry.ValidName(service) {
		return fmt.Errorf("%w: %q is not a valid name", registry.ErrServiceNotFound, service)
	}
	if _, cached := s.client.Age(service); cached { // It is from the cache file.
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	switch _, err := s.client.DiscoverWith(ctx, service, client.Any()); {
	case errors.Is(err, registry.ErrServiceNotFound):
		s.reportUnknown(service)
		return fmt.Errorf("%w: no instance of %s is registered; 'muster services' lists the names", registry.ErrServiceNotFound, service)
	case err != nil:
		return fmt.Errorf("ask the registry for the service %s: %w", service, err)
	default:
		return nil
	}
}

// reportUnknown reports a failed call that does not reach the mesh. The name may be misspelled, or all instances may have left.
func (s *services) reportUnknown(service string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Contains(s.unknown, service) {
		if len(s.unknown) == maxUnknown {
			return
		}
		s.unknown = append(s.unknown, strings.Clone(service))
	}
	traffic.CounterOf(s.client).AddTry(service, traffic.NoInstance())
	s.client.RecordCall(service, traffic.NotMeasured, true)
}

// keepCached watches a service until ctx ends, so that even its first connection does not need the registry.
func (s *services) keepCached(ctx context.Context, service string) {
	s.admitted.Store(service, &usage{always: true})
	for range s.client.Watch(ctx, service) { //nolint:errcheck // The watch only fills the cache, and continues after errors.
	}
}

// cacheAge returns the highest time since a node has confirmed the instances of a service that is in use, or 0 if none is.
func (s *services) cacheAge() (oldest time.Duration) {
	for service, value := range s.admitted.Range {
		if u := value.(*usage); u.always || time.Since(time.Unix(u.lastCall.Load(), 0)) < inUse {
			age, _ := s.client.Age(service.(string))
			oldest = max(oldest, age)
		}
	}
	return oldest
}
