package client

import (
	"context"
	"errors"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/fault"
)

// maxAckDelay is the maximum delay before a failed acknowledgement is retried. Drains wait for it.
const maxAckDelay = 2 * time.Second

// endWatchTimeout limits the call that ends a watch. If it fails, drains wait for the watch for a while.
const endWatchTimeout = time.Second

// acknowledge tells the node of the stream what all consumers have handled, until ctx ends. It always sends the
// newest index, and one request at a time.
func (c *Client) acknowledge(ctx context.Context) {
	var watch string
	var acknowledged uint64
	failures := 0
	for {
		select {
		case <-c.cache.ackReady:
		case <-ctx.Done():
			return
		}
		node, id, index := c.cache.nextAck()
		if id != watch {
			watch, acknowledged, failures = id, 0, 0
		}
		if id == "" || index <= acknowledged {
			continue
		}
		err := apiclient.Acknowledge(ctx, c.calls, node, id, index)
		switch {
		case err == nil:
			acknowledged, failures = index, 0
		case errors.Is(err, api.ErrWatchNotFound) || errors.Is(err, fault.ErrConflict):
			// The stream has ended. The next one has an id of its own.
		default:
			if !concurrent.Sleep(ctx, backoff(failures, maxAckDelay)) {
				return
			}
			failures++
			concurrent.Notify(c.cache.ackReady)
		}
	}
}

// nextAck returns what to acknowledge to which node. The watch is empty if there is no stream.
func (c *cache) nextAck() (node, watch string, index uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	sub := c.subscription
	if sub == nil {
		return "", "", 0
	}
	return sub.node, sub.watch, c.handledIndex(sub.received)
}

// endWatch tells the node of the stream that the client stops using its data, so that drains do not wait for the
// client.
func (c *Client) endWatch() {
	node, watch, _ := c.cache.nextAck()
	if watch == "" {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), endWatchTimeout)
	defer cancel()
	if err := apiclient.EndWatch(ctx, c.calls, node, watch); err != nil {
		c.config.Logger.Debug("could not end the watch", "node", node, "error", err)
	}
}

// handledIndex returns the index up to which all consumers have handled all changes, if the cache has received them
// up to the index received. The caller must hold c.mu.
func (c *cache) handledIndex(received uint64) uint64 {
	for _, s := range c.services {
		for w := range s.watchers {
			for _, pending := range [...]uint64{w.waiting, w.handling} {
				if pending != 0 {
					received = min(received, pending-1)
				}
			}
		}
	}
	return received
}
