// Package filtercache caches the compiled filters of recent requests. Compiling a filter is several
// times as expensive as the rest of a discovery request.
//
// This package is part of the Muster server. It is not a stable API.
package filtercache

import "sync"

const (
	// capacity is the estimated memory of a full cache in bytes, which is enough for about 1,000
	// usual filters. Clients choose the filters, so their number alone would limit nothing.
	capacity = 2 << 20

	// entryBytes is the memory of an entry with the smallest filter.
	entryBytes = 1 << 10
)

// Filter is a compiled filter. It must be safe for concurrent use, because requests share it.
type Filter interface {
	// Size returns the estimated memory in bytes, including the expression. It never changes.
	Size() int
}

// Cache holds filters by a key, which must determine the filter. When it is full, it drops filters
// at random. The zero value is an empty cache. It is safe for concurrent use.
type Cache[K comparable, F Filter] struct {
	mu      sync.RWMutex
	filters map[K]F
	bytes   int
}

// Get returns the filter for a key. If the cache has none, Get calls compile, and keeps the filter
// unless there is an error. Concurrent calls may each compile it.
//
// Neither the key nor the filter may refer to a part of a request, because that would keep the
// whole request in memory.
func (c *Cache[K, F]) Get(key K, compile func() (F, error)) (F, error) {
	c.mu.RLock()
	filter, found := c.filters[key]
	c.mu.RUnlock()
	if found {
		return filter, nil
	}

	filter, err := compile()
	if err == nil {
		c.add(key, filter)
	}
	return filter, err
}

// add stores a filter, unless the cache has one for the key.
func (c *Cache[K, F]) add(key K, filter F) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, found := c.filters[key]; found {
		return
	}
	if c.filters == nil {
		c.filters = map[K]F{}
	}
	c.filters[key] = filter
	c.bytes += entryBytes + filter.Size()

	for key, filter := range c.filters { // The order is random.
		if c.bytes <= capacity {
			break
		}
		delete(c.filters, key)
		c.bytes -= entryBytes + filter.Size()
	}
}
