package catalog

import (
	"sync"

	"github.com/musterhq/muster/internal/concurrent"
)

// Subscription notifies a subscriber when one of its services has changed.
type Subscription struct {
	services []string
	c        chan struct{}
	owner    *subscriptions
}

// Subscribe returns a subscription to services, which may not exist yet. Read the State after this
// call, so that no change is missed. The caller must close the subscription.
func (c *Catalog) Subscribe(services ...string) *Subscription { return c.subscriptions.add(services) }

// SubscribeAll returns a subscription to all services, including future ones, and to the
// maintenances of hosts.
func (c *Catalog) SubscribeAll() *Subscription { return c.subscriptions.add([]string{allServices}) }

// C returns the channel of the notifications. The channel holds at most one notification for any
// number of changes: read [Catalog.State] to get the newest state. The channel is never closed.
func (s *Subscription) C() <-chan struct{} { return s.c }

// Close ends the subscription. It may be called more than once.
func (s *Subscription) Close() { s.owner.remove(s) }

// subscriptions holds the subscriptions by the name of the service.
type subscriptions struct {
	mu        sync.Mutex
	byService map[string]map[*Subscription]struct{}
}

// allServices is the key for subscriptions to all services. No service has an empty name.
const allServices = ""

func (s *subscriptions) add(services []string) *Subscription {
	sub := &Subscription{services: services, c: make(chan struct{}, 1), owner: s}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byService == nil {
		s.byService = map[string]map[*Subscription]struct{}{}
	}
	for _, name := range services {
		if s.byService[name] == nil {
			s.byService[name] = map[*Subscription]struct{}{}
		}
		s.byService[name][sub] = struct{}{}
	}
	return sub
}

func (s *subscriptions) remove(sub *Subscription) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range sub.services {
		delete(s.byService[name], sub)
		if len(s.byService[name]) == 0 {
			delete(s.byService, name)
		}
	}
}

func (s *subscriptions) notify(changed []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.notifyService(allServices)
	for _, name := range changed {
		s.notifyService(name)
	}
}

func (s *subscriptions) notifyService(name string) {
	for sub := range s.byService[name] {
		concurrent.Notify(sub.c)
	}
}
