package client

import (
	"context"
	"errors"
	"math"
	"runtime"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/backoff"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

// A drain may end only when no consumer uses the removed instance any more. For example, the stream
// is at index 7, and gets the removal at 9. The old [serviceData] is then valid until 7. While a
// [watcher] has it in use, the client acknowledges at most 7. When that watcher has handled the new
// data and asks for more, the client acknowledges 9.

// maxAckPause limits the pause after a slow acknowledgement. Drains wait for the next one.
const maxAckPause = 5 * time.Second

// endWatchTimeout limits the call that ends a watch.
// If it fails, drains wait for the watch for a while.
const endWatchTimeout = time.Second

// acknowledge tells the node of a stream what all consumers have handled, until ctx ends with the
// stream. It sends one request at a time, and only if the node needs it.
func (c *Client) acknowledge(ctx context.Context) {
	var acknowledged uint64
	delays := backoff.New(100*time.Millisecond, 1500*time.Millisecond)
	for concurrent.Receive(ctx, c.cache.ackReady) {
		// The same events have woken the consumers. If this goroutine overtakes them, it acknowledges
		// the old index first, and the drain also waits for that request and the pause after it.
		runtime.Gosched()
		node, watch, index := c.cache.nextAck()
		if watch == "" || index <= acknowledged {
			continue
		}
		start := time.Now()
		switch err := apiclient.Acknowledge(ctx, c.calls, node, watch, index); {
		case err == nil:
			acknowledged = index
			delays.Reset()
			// A busy node gets fewer, and has time for heartbeats.
			concurrent.Sleep(ctx, min(3*time.Since(start), maxAckPause))
		case errors.Is(err, api.ErrWatchNotFound) || errors.Is(err, fault.ErrConflict): // The stream has ended.
		case delays.Wait(ctx):
			concurrent.Notify(c.cache.ackReady)
		}
	}
}

// DelayAcknowledgement makes a draining instance wait while you finish your in-flight calls to it.
//
// During a drain, the instance deregisters and then waits for watching clients to acknowledge its
// removal. Normally, the client sends this acknowledgement as soon as your [Client.Watch] loop has
// handled the change and asks for the next snapshot. To postpone the acknowledgement, call
// DelayAcknowledgement inside the loop, and call the returned function when you are ready. The loop
// can keep running in the meantime.
//
// Keep the delay to a few seconds, because the client cannot acknowledge newer changes to any
// service until the delay ends.
func (c *Client) DelayAcknowledgement(service string) (acknowledge func()) {
	c.cache.mu.Lock()
	defer c.cache.mu.Unlock()
	handled := new(uint64(math.MaxUint64))
	if s := c.cache.services[registry.FoldName(service)]; s != nil {
		*handled = s.handledIndex()
	}
	c.cache.delayedAcks[handled] = struct{}{}
	return func() {
		c.cache.mu.Lock()
		defer c.cache.mu.Unlock()
		delete(c.cache.delayedAcks, handled)
		concurrent.Notify(c.cache.ackReady)
	}
}

// setWatch records where and with which id to acknowledge.
func (c *cache) setWatch(node, watch string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stream.node = node
	c.stream.watch = watch
}

// nextAck returns what to acknowledge to which node. The watch is empty if there is no stream.
func (c *cache) nextAck() (node, watch string, index uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	index = c.stream.toAck
	for _, s := range c.services {
		index = min(index, s.handledIndex())
	}
	for handled := range c.delayedAcks {
		index = min(index, *handled)
	}
	return c.stream.node, c.stream.watch, index
}

// handledIndex returns the index before the first change that a consumer has not handled yet, or
// the highest number if there is none. The caller must hold the lock of the cache.
func (s *cachedService) handledIndex() uint64 {
	index := uint64(math.MaxUint64)
	if s.state == excluded {
		return index // Its consumers get no further data, so they must not hold back the other services.
	}
	for w := range s.watchers {
		if w.inUse != nil {
			index = min(index, w.inUse.validUntil)
		}
	}
	return index
}

// holdAcknowledgements lets consumers of replaced data hold back any index, because those of a new
// epoch can be lower. The caller must hold c.mu.
func (c *cache) holdAcknowledgements() {
	for handled := range c.delayedAcks {
		*handled = 0
	}
	for _, s := range c.services {
		for w := range s.watchers {
			for _, data := range []*serviceData{w.inUse, w.yielded} {
				if data != nil && data != s.data {
					data.validUntil = 0
				}
			}
		}
	}
}

// endWatch tells the node of the stream that the client stops using its data, so that drains do not
// wait for the client.
func (c *Client) endWatch() {
	node, watch, _ := c.cache.nextAck()
	if watch == "" {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), endWatchTimeout)
	defer cancel()
	if err := apiclient.EndWatch(ctx, c.calls, node, watch); err != nil {
		c.config.Logger.Debug("failed to close watch", "node", node, "error", err)
	}
}
