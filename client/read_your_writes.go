package client

import (
	"math"
	"time"
)

// A write or a direct read can be ahead of the stream. Its response never enters the cache. It only
// says which index the stream must reach before the next reader gets the service.

// catchUpTime is how long a reader waits for the running stream to reach such an index. After that,
// the stream is opened again, at a node that has the index.
const catchUpTime = 250 * time.Millisecond

// require records that a service has changed at an index of a cluster.
func (c *cache) require(service, cluster string, index uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.services[service]
	if s == nil {
		return // Its snapshot will include everything that the client has seen.
	}
	if c.position.Known && c.position.Cluster != cluster {
		index = math.MaxUint64 // The client has switched to another cluster, which only a new stream reaches.
	}
	hasThisVersion := s.data != nil && s.data.index == index
	if !hasThisVersion && !c.hasReached(s, index) {
		s.required = max(s.required, index)
	}
}

// requireEmpty records that a service had no instances at an index of a cluster.
func (c *cache) requireEmpty(service, cluster string, index uint64) {
	c.mu.Lock()
	s := c.services[service]
	isStreamed := s != nil && s.state == streamed
	agrees := isStreamed && len(s.data.inRegistry().instances) == 0
	c.mu.Unlock()
	if !agrees {
		c.require(service, cluster, index)
	}
}

// hasReached reports whether the data of a service includes an index. The caller must hold c.mu.
func (c *cache) hasReached(s *cachedService, index uint64) bool {
	return s.state == streamed && c.position.Index >= index
}

// isBehind reports whether the data of a service lacks a change that the client knew of when a
// watcher began. The caller must hold c.mu.
func (c *cache) isBehind(w *watcher) bool {
	stillMissing := w.required != 0 && w.service.required != 0
	return stillMissing && !c.hasReached(w.service, w.required)
}

// reopenIfBehind asks for a new stream if the running one has not caught up for a watcher.
func (c *cache) reopenIfBehind(w *watcher) {
	c.mu.Lock()
	defer c.mu.Unlock()
	isRequested := c.stream.minIndex >= w.required
	needsNewStream := w.service.isOnStream() && !isRequested
	if needsNewStream && c.isBehind(w) {
		c.requestReopen()
	}
}
