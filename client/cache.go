package client

import (
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
)

const (
	// maxServices is the number of services that one stream can carry.
	maxServices = 1000

	// joinTimeout limits the wait for the snapshot of a service that has older data in the cache.
	// After that, the older data is used.
	joinTimeout = time.Second
)

// cache holds the services that the application uses. It follows these rules:
//
//  1. Only the stream writes instances and policies, in [cache.apply]. The cache file is read before
//     the stream starts. Readers say which services they need, and wait.
//  2. All streamed services show the registry at one index, the position of the stream.
//  3. A service becomes streamed only by a snapshot. Any data that it had before is a fallback, for
//     the case that the snapshot does not arrive.
//  4. The stream is opened again when a service joins or leaves. It then continues at its position,
//     and never with a state that is older than what the client has seen.
//  5. Time never removes instances, because they are all that a caller has while the registry is
//     down. Only an answer of the registry does, or [cache.evict] at the limit of maxServices.
type cache struct {
	linger time.Duration
	logger *slog.Logger

	// Signals, which have a buffer of one.
	reviewDue chan struct{} // the stream may have to be opened again
	unsaved   chan struct{} // the cache file is outdated
	ackReady  chan struct{} // there may be something to acknowledge
	suspected chan struct{} // a service may wait for [Client.Revalidate]

	mu          sync.Mutex
	services    map[string]*cachedService
	nodes       []string // the addresses of the nodes, if [Client.LocalAddress] has asked for them
	position    apiclient.Position
	epoch       int // grows when the cluster has lost data or was replaced
	stream      streamStatus
	unavailable error                // why no node serves the stream; nil if one does
	outdated    error                // why all data may be outdated; nil if it is current
	delayedAcks map[*uint64]struct{} // the highest index to acknowledge, for each [Client.DelayAcknowledgement]
}

// serviceState says how a service relates to the stream. It changes like this:
//
//	unused             → joining    a reader needs the service
//	joining            → overdue    after joinTimeout, or if no node serves the stream
//	joining, overdue   → streamed   its snapshot has arrived
//	streamed           → joining    a new epoch begins
//	any on the stream  → unused     after [Config.Linger] without a reader
//	any on the stream  → excluded   the stream has failed because of this service
//	excluded           → joining    a direct read has succeeded
type serviceState int

const (
	unused   serviceState = iota // it is not on the stream, because nobody needs it
	joining                      // readers wait for its snapshot
	overdue                      // like joining, but readers use the fallback
	streamed                     // its data is that of the position
	excluded                     // the stream can't carry it; see [exclusion]
)

type cachedService struct {
	name        string
	state       serviceState
	data        *serviceData // nil if unknown
	verifiedAt  time.Time    // when data was last known to be current
	required    uint64       // index of a change that the client knows of, but data lacks; 0 if none
	exclusion   exclusion    // zero unless the service is excluded
	watchers    map[*watcher]struct{}
	lastUsed    time.Time
	suspectedAt time.Time // since when it waits for [Client.Revalidate]; zero if it does not
}

func newCache(linger time.Duration, logger *slog.Logger) *cache {
	return &cache{
		linger:      linger,
		logger:      logger,
		reviewDue:   make(chan struct{}, 1),
		unsaved:     make(chan struct{}, 1),
		ackReady:    make(chan struct{}, 1),
		suspected:   make(chan struct{}, 1),
		services:    map[string]*cachedService{},
		delayedAcks: map[*uint64]struct{}{},
	}
}

func newCachedService(name string) *cachedService {
	return &cachedService{name: name, watchers: map[*watcher]struct{}{}}
}

// isOnStream reports whether the stream carries the service, or has to.
func (s *cachedService) isOnStream() bool { return s.state != unused && s.state != excluded }

// readable returns the data that readers get without waiting for a snapshot, or nil.
func (s *cachedService) readable() *serviceData {
	if s.state == streamed || s.state == overdue {
		return s.data
	}
	return nil
}

func (s *cachedService) wakeWatchers() {
	for w := range s.watchers {
		concurrent.Notify(w.wake)
	}
}

// get returns the data of a service if a reader has nothing to wait for, and nil otherwise.
func (c *cache) get(service string) *serviceData {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.services[service]
	if s == nil || s.required != 0 {
		return nil
	}
	s.lastUsed = time.Now()
	return s.readable()
}

// use returns a service, and lets it join the stream if it was unused. The error is
// [ErrTooManyServices]. The caller must hold c.mu.
func (c *cache) use(service string) (*cachedService, error) {
	s := c.services[service]
	if s == nil {
		if len(c.services) >= maxServices && !c.evict() {
			return nil, fmt.Errorf("%w: cannot watch %q; the limit is %d services",
				ErrTooManyServices, service, maxServices)
		}
		s = newCachedService(service)
		c.services[service] = s
	}
	if s.state == unused {
		c.join(s)
	}
	return s, nil
}

// join asks the stream for a snapshot of a service. The caller must hold c.mu.
func (c *cache) join(s *cachedService) {
	s.state = joining
	s.exclusion = exclusion{}
	c.requestReopen()
	if c.unavailable != nil {
		s.state = overdue
	} else if s.data != nil {
		time.AfterFunc(joinTimeout, func() { c.stopWaiting(s) })
	}
}

// stopWaiting lets readers use the fallback of a service, unless its snapshot has arrived.
func (c *cache) stopWaiting(s *cachedService) {
	c.update(func() {
		if s.state == joining {
			s.state = overdue
			s.wakeWatchers()
			c.markStale(fmt.Errorf("failed to load instances of %q: timed out after %s", s.name, joinTimeout))
		}
	})
}

// evict removes the least recently used service that is neither on the stream nor watched. It
// reports whether there was one. The caller must hold c.mu.
func (c *cache) evict() bool {
	var oldest *cachedService
	for _, s := range c.services {
		if s.isOnStream() || len(s.watchers) > 0 {
			continue
		}
		if oldest == nil || s.lastUsed.Before(oldest.lastUsed) {
			oldest = s
		}
	}
	if oldest == nil {
		return false
	}
	delete(c.services, oldest.name)
	return true
}

// dropUnused takes services off the stream that were not used for [Config.Linger], so that a name
// costs the nodes nothing once it is no longer used. Those that have instances stay as fallbacks.
func (c *cache) dropUnused() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.stream.opening {
		return // The checksum of the first events covers all services that the try has asked for.
	}
	for name, s := range c.services {
		if len(s.watchers) > 0 || time.Since(s.lastUsed) <= c.linger {
			continue
		}
		if s.isOnStream() {
			s.state = unused
			c.requestReopen()
		}
		if s.data == nil || len(s.data.instances) == 0 {
			delete(c.services, name)
		}
	}
}
