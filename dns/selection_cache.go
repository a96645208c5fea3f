package dns

import (
	"strings"
	"sync"

	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/store/catalog"
)

// Clients choose the tags, ports and types in their questions. So the selections that are kept for a
// service have a budget, which depends only on its number of instances. The estimates leave out
// [deck.distinct] and the names of Consul's hosts, so the memory can be a few times the budget.
const (
	budgetPerService  = 1024
	budgetPerInstance = 384 // for about six questions that select all instances

	// The memory of an endpoint and of a selection, without their texts.
	endpointBytes  = 48
	selectionBytes = 192
)

// selectionCache keeps the selections of one version of a service, and is freed together with it.
// So it never has to be invalidated. It is safe for concurrent use.
type selectionCache struct {
	mu         sync.Mutex
	selections map[selector]*selection
	room       int // what is left of the budget, in bytes
}

func newSelectionCache(s *catalog.Service) *selectionCache {
	return &selectionCache{
		selections: map[selector]*selection{},
		room:       budgetPerService + budgetPerInstance*s.Len(),
	}
}

// cachedSelection is like [selector.selectFrom], but reads the instances only for the first query
// after a change of the service.
func cachedSelection(hosts node.Hosts, service string, by selector) *selection {
	version := hosts.VersionOf(service)
	if version == nil {
		return by.selectFrom(hosts, service)
	}
	cache := catalog.Summary(version, newSelectionCache)
	s := cache.get(by)
	if s == nil { // The cache is not locked meanwhile, so that other questions need not wait.
		s = by.selectFrom(hosts, service)
		cache.add(by, s)
	}
	return s
}

func (c *selectionCache) get(by selector) *selection {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.selections[by]
}

// add keeps a selection, and drops arbitrary others if the budget is exceeded.
func (c *selectionCache) add(by selector, s *selection) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.selections[by] != nil {
		return
	}
	c.room -= s.bytes
	for other, dropped := range c.selections {
		if c.room >= 0 {
			break
		}
		delete(c.selections, other)
		c.room += dropped.bytes
	}

	// A substring would keep the whole question in memory.
	by.tag = strings.Clone(by.tag)
	by.port = strings.Clone(by.port)
	c.selections[by] = s
}
