package mesh

import (
	"net"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/client/deadpeer"
	"github.com/musterhq/muster/internal/client/mesh/pool"
	"github.com/musterhq/muster/internal/lb/roster"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/mtls"
	"github.com/musterhq/muster/registry"
)

// endpoint is the address of an instance.
type endpoint struct {
	address  string
	port     int
	identity bool
}

func endpointOf(i *registry.Instance) endpoint { return endpoint{i.Address, i.Port, i.Identity} }

// instances are the instances that a transport can call. It is safe for concurrent use.
type instances struct {
	base     *http.Transport // has the settings of the connections
	source   lb.Source
	balancer *lb.Balancer
	watchdog *deadpeer.Watchdog
	identity *mtls.Identity // of the caller; can be nil

	mu       sync.Mutex
	services map[string]map[endpoint]listing
}

// listing is what a transport knows of an endpoint.
type listing struct {
	registrations int       // the healthy instances that have the endpoint; at least 1
	called        *instance // nil until the first try
}

// acquire returns an instance for a try, which must call stopWaiting and then release.
// It returns nil if the instance was removed.
func (all *instances) acquire(service string, picked *registry.Instance) *instance {
	e := endpointOf(picked)
	all.mu.Lock()
	defer all.mu.Unlock()
	listed, known := all.services[service][e]
	if !known {
		return nil
	}
	i := listed.called
	generation := all.identity.Generation()
	if i != nil && i.generation != generation {
		i.remove()
		i = nil
	}
	if i == nil {
		i = &instance{
			all:         all,
			service:     service,
			address:     net.JoinHostPort(e.address, strconv.Itoa(e.port)),
			hasIdentity: e.identity,
			generation:  generation,
			pools:       map[pool.Target]*pool.Pool{},
		}
		all.services[service][e] = listing{listed.registrations, i}
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.id = picked.ID
	i.tries++
	i.waiting++
	return i
}

// update takes over the changes of a service, and removes the instances that can no longer be
// called.
func (all *instances) update(service string, changes []roster.Change) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.services[service] == nil {
		all.services[service] = map[endpoint]listing{}
	}
	listings := all.services[service]
	count := func(registered *registry.Instance, difference int) {
		if registered == nil || !registered.Discoverable() {
			return
		}
		e := endpointOf(registered)
		listed := listings[e]
		listed.registrations += difference
		if listed.registrations > 0 {
			listings[e] = listed
			return
		}
		delete(listings, e)
		if listed.called != nil {
			listed.called.delayDrain()
			listed.called.remove()
		}
	}
	for _, c := range changes { // Additions come first, so that an endpoint that stays keeps its connections.
		count(c.New, 1)
	}
	for _, c := range changes {
		count(c.Old, -1)
	}
	if len(listings) == 0 {
		delete(all.services, service)
	}
}

func (all *instances) closeIdle() {
	all.mu.Lock()
	defer all.mu.Unlock()
	for _, service := range all.services {
		for _, listed := range service {
			if i := listed.called; i != nil {
				i.mu.Lock()
				i.closeUnused()
				i.mu.Unlock()
			}
		}
	}
}

// instance holds the connections to one instance, and counts the tries that use them.
type instance struct {
	all         *instances
	service     string
	address     string // host:port
	hasIdentity bool
	generation  int // of the caller's identity; see [mtls.Identity.Generation]

	mu          sync.Mutex
	id          string                     // as of the last try; another instance can take over the address
	pools       map[pool.Target]*pool.Pool // usually one
	tries       int                        // that have not ended
	waiting     int                        // tries that wait for a response
	removed     bool                       // there are no new tries then
	acknowledge func()                     // see [instance.delayDrain]; can be nil
}

func (i *instance) poolFor(target pool.Target) *pool.Pool {
	i.mu.Lock()
	defer i.mu.Unlock()
	p := i.pools[target]
	if p == nil {
		p = i.newPool(target)
		i.pools[target] = p
	}
	return p
}

// maxDrainTime limits how long the acknowledgement of a removal waits for running requests. It is
// long enough for a busy server to read a request that was sent before the removal. A slow response
// must not delay the drain of the instance for longer.
const maxDrainTime = 5 * time.Second

// delayDrain lets the cache acknowledge the removal of the instance only when no try waits for a
// response. Otherwise a server that shuts down after its drain could close a connection that looks
// idle, although a request is in flight.
func (i *instance) delayDrain() {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.waiting > 0 {
		i.acknowledge = sync.OnceFunc(i.all.source.DelayAcknowledgement(i.service))
		time.AfterFunc(maxDrainTime, i.acknowledge)
	}
}

// stopWaiting records that a try has got a response or has failed.
func (i *instance) stopWaiting() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.waiting--
	if i.waiting == 0 && i.acknowledge != nil {
		i.acknowledge()
	}
}

// remove closes the idle connections now, and the others when their tries end.
func (i *instance) remove() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.removed = true
	i.closeUnused()
}

// release records that a try has ended.
func (i *instance) release() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.tries--
	if i.removed {
		i.closeUnused()
	}
}

// closeUnused closes the idle connections, and the pools if no try can use them any more.
// The caller must hold i.mu.
func (i *instance) closeUnused() {
	for _, p := range i.pools {
		if i.removed && i.tries == 0 {
			p.Close()
		} else {
			p.CloseIdle()
		}
	}
}
