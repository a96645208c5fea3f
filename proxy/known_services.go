package proxy

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/lb/roster"
	"github.com/musterhq/muster/internal/lb/traffic"
	"github.com/musterhq/muster/registry"
)

const (
	// lookupTimeout limits how long the first call to a service waits for the registry.
	lookupTimeout = 3 * time.Second

	// inUse is how long after its last call a service counts for the age of the cache.
	// The mesh watches it for at least that long.
	inUse = 5 * time.Minute

	// forgetAfter is how long after its last call a service is forgotten. The mesh has freed it by
	// then, so no later event of its balancer creates a metric again.
	forgetAfter = 3 * inUse

	// maxUnknown limits the unknown services in the call reports, so that made-up names do not take
	// the place of real ones.
	maxUnknown = 20
)

// services are the services that the proxy has called. Each name gets a watch, a balancer and
// metrics, so the proxy admits only names that the registry has confirmed. Otherwise callers could
// use up memory and watches with made-up names. Its methods are safe for concurrent use.
type services struct {
	client *client.Client

	mu       sync.Mutex
	admitted map[string]*usage
	unknown  map[string]time.Time // the last call of each name that was reported although the registry did not know it
}

type usage struct {
	lastCall time.Time
	always   bool // whether the service is watched even without calls

	series atomic.Pointer[requestSeries] // of the last request; can be nil
}

func newServices(c *client.Client) *services {
	return &services{client: c, admitted: map[string]*usage{}, unknown: map[string]time.Time{}}
}

// admit returns an error unless a service exists, or was admitted earlier and is not forgotten yet.
func (s *services) admit(ctx context.Context, service string) error {
	s.mu.Lock()
	u, admitted := s.admitted[service]
	if admitted {
		u.lastCall = time.Now()
	}
	s.mu.Unlock()
	if admitted {
		return nil
	}
	if err := s.lookUp(ctx, service); err != nil {
		return err
	}
	s.markUsed(service)
	return nil
}

// markUsed records that a service has a call now.
func (s *services) markUsed(service string) *usage {
	s.mu.Lock()
	defer s.mu.Unlock()
	u := s.admitted[service]
	if u == nil {
		u = &usage{}
		s.admitted[strings.Clone(service)] = u
	}
	u.lastCall = time.Now()
	return u
}

// forgetUnused removes the names that have had no call since a time, and their metrics.
func (s *services) forgetUnused(since time.Time, m *metrics) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for service, u := range s.admitted {
		if !u.always && u.lastCall.Before(since) {
			delete(s.admitted, service)
			m.deleteService(service)
		}
	}
	maps.DeleteFunc(s.unknown, func(_ string, lastCall time.Time) bool { return lastCall.Before(since) })
}

func (s *services) lookUp(ctx context.Context, service string) error {
	if !registry.ValidName(service) {
		return fmt.Errorf("%w: %q is not a valid name", registry.ErrServiceNotFound, service)
	}
	if _, cached := s.client.Age(service); cached { // It is from the cache file, or from earlier calls.
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	switch _, err := s.client.DiscoverWith(ctx, service, client.AnyStatus()); {
	case errors.Is(err, registry.ErrServiceNotFound):
		s.reportUnknown(service)
		return fmt.Errorf("%w: no instance of %s is registered; run 'muster services' to list services",
			registry.ErrServiceNotFound, service)
	case err != nil:
		return fmt.Errorf("look up service %s: %w", service, err)
	default:
		return nil
	}
}

// reportUnknown reports a failed call that does not reach the mesh.
// The name may be misspelled, or all instances may have left.
func (s *services) reportUnknown(service string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, reported := s.unknown[service]; !reported && len(s.unknown) == maxUnknown {
		return
	}
	s.unknown[strings.Clone(service)] = time.Now()
	traffic.CounterOf(s.client).AddTry(service, traffic.NoInstance())
	s.client.RecordCall(service, traffic.NotMeasured, true)
}

// keepCached watches a service until ctx ends, so that even its first connection does not need the
// registry. It logs what is probably a mistake in the settings, before a caller finds it.
func (s *services) keepCached(ctx context.Context, service string, log *slog.Logger) {
	s.mu.Lock()
	s.admitted[service] = &usage{always: true}
	s.mu.Unlock()

	const advice = "check the name with 'muster services'; to select a tag, use TAG.NAME.service.muster"
	isFirst := true
	for snapshot, err := range roster.Watch(ctx, s.client, service) { // The watch continues after errors.
		isEmpty := err == nil && len(snapshot.Instances) == 0
		switch {
		case errors.Is(err, client.ErrForbidden):
			log.ErrorContext(ctx, "token is not allowed to read the upstream service",
				"service", service, "hint", advice, "error", err)
		case isFirst && isEmpty:
			log.WarnContext(ctx, "upstream service has no instances yet",
				"service", service, "hint", advice)
		}
		isFirst = false
	}
}

// cacheAge returns the highest time since a node has confirmed the instances of a service that is
// in use, or 0 if none is.
func (s *services) cacheAge() (oldest time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for service, u := range s.admitted {
		if u.always || time.Since(u.lastCall) < inUse {
			age, _ := s.client.Age(service)
			oldest = max(oldest, age)
		}
	}
	return oldest
}
