package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

// errReplaced ends the stream of a subscription that was replaced by another one.
var errReplaced = errors.New("the subscription was replaced")

// stream keeps the event stream of the current subscription open until ctx ends.
func (c *Client) stream(ctx context.Context) {
	w := &apiclient.Watcher{Client: c.calls, Request: apiclient.WatchRequest{Ack: c.config.Name}}
	for ctx.Err() == nil {
		if sub := c.cache.currentSubscription(); sub != nil && len(sub.names) > 0 {
			c.follow(w, sub)
		} else {
			concurrent.Receive(ctx, c.cache.resubscribed)
		}
	}
}

// follow reads the events of a subscription until it is replaced.
func (c *Client) follow(w *apiclient.Watcher, sub *subscription) {
	stopAcks := func() {}
	defer func() { stopAcks() }()
	w.Prepare = func() error {
		stopAcks()
		cluster, seen := c.calls.LastSeen()
		c.awaitRegistrations(sub)
		c.cache.start(sub, cluster, seen)
		w.Request.Services = sub.names
		w.Request.MinIndex = sub.minIndex
		w.Request.Caller = c.caller()
		w.At = sub.after
		stopAcks = concurrent.Start(sub.ctx, c.acknowledge)
		return nil
	}
	w.Handle = func(e api.Event) error { return c.handleEvent(w, sub, e) }
	w.Interrupted = func(i apiclient.Interruption) error {
		c.config.Logger.Debug("watch interrupted", "node", w.Node(), "error", i.Err)
		c.handleInterruption(sub, i)
		return nil
	}
	_ = w.Run(sub.ctx)
}

func (c *Client) handleInterruption(sub *subscription, i apiclient.Interruption) {
	switch s := sub.failedService(i.Err); {
	case errors.Is(i.Err, errReplaced):
	case s != nil:
		c.cache.exclude(c.ctx, s, i.Err)
	case i.AllFailed || i.Permanent:
		c.cache.setOutdated(i.Err)
		c.cache.setUnavailable(i.Err)
		if errors.Is(i.Err, fault.ErrIndexNotReached) {
			c.checkHistory(sub)
		}
	case errors.Is(i.Err, fault.ErrTimeout): // The stream has been silent for so long that the cache is old already.
		c.cache.setOutdated(i.Err)
	}
}

// failedService returns the service because of which the stream has failed, or nil.
func (sub *subscription) failedService(err error) *cachedService {
	if tooLarge, ok := errors.AsType[*apiclient.TooLargeError](err); ok {
		return sub.services[tooLarge.Service]
	}
	if n, ok := failedItem(err, len(sub.names)); ok && errors.Is(err, ErrForbidden) {
		return sub.services[sub.names[n]]
	}
	return nil
}

// checkHistory asks a majority for its index, because no node has reached the index that the client
// has seen. If the majority has not reached it either, the cluster was restored from older data.
// Then the client discards the versions in its cache; otherwise it would wait for that index
// forever.
func (c *Client) checkHistory(sub *subscription) {
	call := apiclient.Discover(sub.names[0], apiclient.Query{Status: registry.StatusAny, Linearizable: true})
	response, err := apiclient.Do(sub.ctx, c.calls, call)
	if err != nil && !errors.Is(err, registry.ErrServiceNotFound) {
		return
	}
	if response.Index == 0 || response.Index >= sub.minIndex || response.Cluster != sub.after.Cluster {
		return
	}
	c.config.Logger.Warn("the cluster was restored from older data", "index", response.Index, "seen", sub.minIndex)
	c.calls.Reset(response.Index)
	c.cache.mu.Lock()
	defer c.cache.mu.Unlock()
	sub.invalidate()
}

// handleEvent collects the events of an index and applies them when all have arrived.
func (c *Client) handleEvent(w *apiclient.Watcher, sub *subscription, e api.Event) error {
	if sub.after.Cluster != "" && sub.after.Cluster != w.Cluster {
		return errReplaced // The client has switched to another cluster while the stream was being opened.
	}
	decoded, err := decodeEvent(e)
	if err != nil {
		return fmt.Errorf("invalid event %s: %w", e.Event, err)
	}
	if e.Event == api.EventHello {
		c.cache.mu.Lock()
		defer c.cache.mu.Unlock()
		sub.node = w.Node()
		sub.watch = decoded.Watch
		return nil
	}
	sub.pending = append(sub.pending, decoded)
	if e.ID == nil {
		return nil
	}
	events := sub.pending
	sub.pending = nil
	reset, err := c.cache.apply(sub, *e.ID, w.Cluster, events)
	if err != nil {
		return err
	}
	if reset {
		c.config.Logger.Warn("the history of the cluster has changed", "index", *e.ID)
		c.calls.Reset(*e.ID)
	}
	c.calls.Observe(w.Cluster, *e.ID)
	if time.Duration(decoded.Age) > apiclient.MaxWatchAge {
		err = fmt.Errorf("%s has had no contact with a leader for %s", w.Node(), decoded.Age)
	}
	c.cache.setOutdated(err)
	return nil
}

// event is a decoded [api.Event]. Its kind decides which fields are set.
type event struct {
	kind api.EventType
	api.Hello
	api.Delta
	Instances []*registry.Instance `json:"instances"` // of a snapshot
	Policy    json.RawMessage      `json:"policy"`    // of a snapshot
	Age       registry.Duration    `json:"age"`       // of a bookmark
	Ack       bool                 `json:"ack"`       // of a bookmark
}

func decodeEvent(e api.Event) (decoded event, err error) {
	decoded.kind = e.Event
	switch e.Event {
	case api.EventHello, api.EventBookmark:
		err = json.Unmarshal(e.Data, &decoded)
	case api.EventSnapshot, api.EventDelta:
		if err = json.Unmarshal(e.Data, &decoded); err == nil && decoded.Service == "" {
			err = errors.New("the service is missing")
		}
	}
	decoded.Upserted = append(decoded.Upserted, decoded.Instances...)
	if err == nil && slices.Contains(decoded.Upserted, nil) {
		err = errors.New("an instance is null")
	}
	return decoded, err
}
