package client

import (
	"cmp"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

// maxServices is the number of services that one stream can carry.
const maxServices = 1000

// serviceData is the state of a service. It is immutable.
type serviceData struct {
	snapshot registry.Snapshot   // instances of every status
	healthy  []registry.Instance // the result of [Client.Discover]

	encodedPolicy json.RawMessage // for the cache file, with unknown fields: a newer SDK may read the file
}

// newServiceData returns the state of a service with these instances, in any order.
// It keeps the slice.
func newServiceData(service string, index uint64, instances []registry.Instance) *serviceData {
	d := &serviceData{snapshot: registry.Snapshot{Service: service, Index: index}}
	if len(instances) == 0 {
		return d
	}
	d.snapshot.Instances = instances
	slices.SortFunc(d.snapshot.Instances, func(a, b registry.Instance) int { return cmp.Compare(a.ID, b.ID) })
	for _, i := range d.snapshot.Instances {
		if i.Discoverable() {
			d.healthy = append(d.healthy, i)
		}
	}
	return d
}

// discover returns the result of [Client.Discover].
func (d *serviceData) discover() ([]registry.Instance, error) {
	switch {
	case len(d.snapshot.Instances) == 0:
		return nil, fmt.Errorf("%w: %q", registry.ErrServiceNotFound, d.snapshot.Service)
	case len(d.healthy) == 0:
		return nil, registry.NoHealthyInstances(d.snapshot.Service, len(d.snapshot.Instances), &d.snapshot.Instances[0])
	}
	return slices.Clone(d.healthy), nil
}

// update returns the state after a delta. The policy stays until the next snapshot, or until the
// last instance leaves.
func (d *serviceData) update(change event) *serviceData {
	replaced := map[string]bool{}
	for _, id := range change.Removed {
		replaced[id] = true
	}
	for _, i := range change.Upserted {
		replaced[i.ID] = true
	}
	instances := valuesOf(change.Upserted)
	for _, i := range d.snapshot.Instances {
		if !replaced[i.ID] {
			instances = append(instances, i)
		}
	}
	next := newServiceData(d.snapshot.Service, change.Index, instances)
	if len(instances) > 0 {
		next.snapshot.Policy = d.snapshot.Policy
		next.encodedPolicy = d.encodedPolicy
	}
	return next
}

// copySnapshot returns a snapshot that the caller may change.
func (d *serviceData) copySnapshot() registry.Snapshot {
	s := d.snapshot
	s.Instances = slices.Clone(s.Instances)
	return s
}

// version tells how new data is.
type version struct {
	cluster    string
	index      uint64 // of the whole state; 0 if the data is from an earlier history
	verifiedAt time.Time
}

// cache holds the known services and their watchers. Each service has a version of its own. Older
// data never replaces newer data.
type cache struct {
	linger         time.Duration
	logger         *slog.Logger
	policyProblems sync.Map // those that were logged

	// Signals, which have a buffer of one.
	subscriptionsChanged chan struct{} // services may have to join or leave the stream
	resubscribed         chan struct{} // there is a new subscription
	unsaved              chan struct{} // the cache file is outdated
	ackReady             chan struct{} // there may be something to acknowledge

	mu           sync.Mutex
	services     map[string]*cachedService
	subscription *subscription        // nil until a service is subscribed
	unavailable  error                // why no node responds; nil if one does
	outdated     error                // why all data may be outdated; nil if it is current
	delayedAcks  map[*uint64]struct{} // the highest index to acknowledge, for each [Client.DelayAcknowledgement]
}

type cachedService struct {
	name       string
	data       *serviceData // nil if unknown
	version    version      // of data
	minIndex   uint64       // a direct read has returned a change that data lacks, at this index; 0 if none
	subscribed bool         // the stream includes the service
	streamed   bool         // data is from the current stream
	overdue    bool         // a watch has waited too long for the stream, so data is used without it
	refresh    *refresh     // the latest one that is running; can be nil
	excluded   error        // why the stream can't carry the service: [ErrForbidden] or [ErrTooLarge]; nil if it can
	retryAt    time.Time    // when an excluded service is fetched again
	watchers   map[*watcher]struct{}
	lastUsed   time.Time

	listenerRules *registry.Access // the access rules that the listener last used; nil if the service has no listener
}

func newCache(linger time.Duration, logger *slog.Logger) *cache {
	signal := func() chan struct{} { return make(chan struct{}, 1) }
	return &cache{
		linger: linger, logger: logger, services: map[string]*cachedService{}, delayedAcks: map[*uint64]struct{}{},
		subscriptionsChanged: signal(), resubscribed: signal(), unsaved: signal(), ackReady: signal(),
	}
}

// use returns a service and adds it to the cache. If the cache is full, the result is not part of
// it, and cached is false.
func (c *cache) use(service string) (s *cachedService, cached bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.useLocked(service)
}

func (c *cache) useLocked(service string) (s *cachedService, cached bool) {
	s = c.services[service]
	if s == nil {
		s = &cachedService{name: service, watchers: map[*watcher]struct{}{}}
		if len(c.services) >= maxServices && !c.evict() {
			return s, false
		}
		c.services[service] = s
	}
	s.lastUsed = time.Now()
	if !s.subscribed {
		concurrent.Notify(c.subscriptionsChanged)
	}
	return s, true
}

// evict removes the least recently used service that is not subscribed.
func (c *cache) evict() bool {
	var oldest *cachedService
	for _, s := range c.services {
		if !s.subscribed && len(s.watchers) == 0 && (oldest == nil || s.lastUsed.Before(oldest.lastUsed)) {
			oldest = s
		}
	}
	if oldest == nil {
		return false
	}
	delete(c.services, oldest.name)
	return true
}

// get returns the data of a service, however old, or nil. If current is true, it can be used
// without asking a node: it is from the client's cluster and includes the client's own writes up to
// the index written and everything that direct reads have returned, or no node responds.
func (c *cache) get(s *cachedService, cluster string, written uint64) (_ *serviceData, current bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	upToDate := (s.streamed || s.overdue) && s.version.cluster == cluster && s.version.index >= max(written, s.minIndex)
	return s.data, s.data != nil && s.excluded == nil && (upToDate || c.unavailable != nil)
}

// directRead records that a node returned a service to a caller, at an index of the whole state.
// The service itself last changed at serviceIndex, which is 0 if it does not exist. If the cache
// lacks that change, it is not used until it has caught up.
func (c *cache) directRead(service, cluster string, index, serviceIndex uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.services[service]
	if s == nil || s.data == nil || s.version.cluster != cluster || index <= s.version.index {
		return
	}
	if serviceIndex > s.data.snapshot.Index || (serviceIndex == 0 && len(s.data.snapshot.Instances) > 0) {
		s.minIndex = max(s.minIndex, index)
	}
}

// store stores data that a node returned, unless newer data is known.
func (c *cache) store(s *cachedService, d *serviceData, v version) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s.excluded = nil
	if s.version.cluster != "" && s.version.cluster != v.cluster {
		if s.subscribed {
			return // The stream will detect the change of the cluster for all services.
		}
		s.invalidate()
		s.version = version{}
	}
	if s.data == nil || v.index >= s.version.index {
		s.setData(d)
		s.version = v
		concurrent.Notify(c.unsaved)
	}
}

// setData changes the data and notifies the watchers, unless nothing has changed.
func (s *cachedService) setData(d *serviceData) {
	if before := s.data; before != nil && s.version.index > 0 {
		bothEmpty := len(d.snapshot.Instances) == 0 && len(before.snapshot.Instances) == 0
		if bothEmpty || d.snapshot.Index == before.snapshot.Index {
			return
		}
		d.snapshot.Index = max(d.snapshot.Index, before.snapshot.Index)
	}
	s.data = d
	for w := range s.watchers {
		w.dataChanged(s.version.index + 1) // The change can have any index after the last version.
	}
}

// invalidate marks the data as part of an earlier history. It stays in use until there is new data.
// The caller must hold the lock of the cache.
func (s *cachedService) invalidate() {
	s.version.index = 0
	s.minIndex = 0
	s.streamed = false
	s.overdue = false
	for w := range s.watchers {
		w.newHistory = true
	}
}

func (sub *subscription) invalidate() {
	for _, s := range sub.services {
		s.invalidate()
	}
}

// apply applies events that the stream has delivered up to an index. It reports whether they start
// a new history. It returns errReplaced if the subscription is no longer the current one.
func (c *cache) apply(sub *subscription, index uint64, cluster string, events []event) (reset bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.subscription != sub {
		return false, errReplaced
	}
	age := time.Duration(0)
	changed := map[string]bool{}
	for _, e := range events {
		changed[e.Service] = true
		s := sub.services[e.Service]
		switch {
		case e.kind == api.EventReset:
			reset = true
			sub.invalidate()
		case e.kind == api.EventBookmark:
			age = time.Duration(e.Age)
		case s == nil || index <= s.version.index:
			// The cache already has this state from a direct read.
		case e.kind == api.EventSnapshot || s.data == nil:
			s.setData(c.withPolicy(newServiceData(s.name, e.Index, valuesOf(e.Upserted)), e.Policy))
		default:
			s.setData(s.data.update(e))
		}
	}
	v := version{cluster: cluster, index: index, verifiedAt: time.Now().Add(-age)}
	for _, s := range sub.services {
		if index < s.version.index {
			continue
		}
		if s.data == nil || (s.version.index == 0 && !changed[s.name]) {
			s.setData(newServiceData(s.name, index, nil)) // The service does not exist.
		}
		s.version = v
		s.streamed = true
		s.overdue = false
		for w := range s.watchers {
			w.available()
		}
	}
	c.unavailable = nil
	if slices.ContainsFunc(events, func(e event) bool { return e.Ack }) {
		sub.toAck = index
		concurrent.Notify(c.ackReady)
	}
	concurrent.Notify(c.unsaved)
	return reset, nil
}

// setUnavailable records that no node responds, and notifies all watchers.
func (c *cache) setUnavailable(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unavailable = err
	for _, s := range c.services {
		for w := range s.watchers {
			concurrent.Notify(w.wake)
		}
	}
}
