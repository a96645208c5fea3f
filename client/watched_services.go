package client

import (
	"context"
	"slices"
	"time"

	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
)

const (
	// subscribeDelay is how long the client waits for further services before it opens the stream
	// again.
	subscribeDelay = 20 * time.Millisecond

	// fetchRetryDelay is the average delay before services are fetched again.
	fetchRetryDelay = time.Second

	// maxFetches is the number of services that are fetched at the same time.
	maxFetches = 8

	// recentlyVerified is the maximum age of data from which the stream can continue.
	// Older data is fetched again.
	recentlyVerified = 5 * time.Second

	// forgetAfter is how long a service that left the stream stays in the cache, in case no node
	// responds.
	forgetAfter = time.Hour
)

// subscription is a set of services that the stream carries. The cache replaces it when a service
// joins or leaves. The lock of the cache guards node, watch and toAck. Only [Client.stream] uses
// after, minIndex and pending.
type subscription struct {
	names    []string
	services map[string]*cachedService
	after    apiclient.Position // where the stream continues
	minIndex uint64             // minimum index of the first events

	ctx    context.Context // ends when the subscription is replaced
	cancel context.CancelFunc

	node, watch string  // where and with which id to acknowledge
	toAck       uint64  // index of the last events that need an acknowledgement
	pending     []event // events of an index that has not arrived completely
}

// manageSubscriptions adds services to the stream when they are used, and removes unused ones,
// until ctx ends.
func (c *Client) manageSubscriptions(ctx context.Context) {
	cleanup := time.Tick(max(c.config.Linger/4, subscribeDelay))
	var retry <-chan time.Time // not nil while services wait for their next fetch
	for {
		select {
		case <-c.cache.subscriptionsChanged:
		case <-cleanup:
		case <-retry:
			retry = nil
			for _, s := range c.cache.watchedButExcluded() {
				c.refresh(ctx, s) // The other services do not wait for it.
			}
		case <-ctx.Done():
			return
		}
		if !concurrent.Sleep(ctx, subscribeDelay) {
			return
		}
		if retry == nil && len(c.cache.watchedButExcluded()) > 0 {
			retry = time.After(jitter(fetchRetryDelay))
		}
		if !c.updateSubscriptions(ctx) && concurrent.Sleep(ctx, jitter(fetchRetryDelay)) {
			concurrent.Notify(c.cache.subscriptionsChanged)
		}
	}
}

// watchedButExcluded returns the excluded services that have a watcher.
// For the others, the next call of Discover asks again.
func (c *cache) watchedButExcluded() (services []*cachedService) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.services {
		if s.excluded != nil && len(s.watchers) > 0 {
			services = append(services, s)
		}
	}
	return services
}

// updateSubscriptions replaces the subscription if services join or leave. It returns false if some
// could not join, because they had to be fetched and no node responded.
func (c *Client) updateSubscriptions(ctx context.Context) (complete bool) {
	outdated, changed, empty := c.cache.reviewSubscriptions(ctx)
	if empty {
		c.endWatch()
	}
	var fetched []*cachedService
	for some := range slices.Chunk(outdated, maxFetches) {
		refreshes := map[*cachedService]*refresh{}
		for _, s := range some {
			refreshes[s] = c.refresh(ctx, s)
		}
		for s, r := range refreshes {
			if concurrent.Receive(ctx, r.done) && r.err == nil {
				fetched = append(fetched, s)
			}
		}
	}
	if changed || len(fetched) > 0 {
		c.cache.mu.Lock()
		defer c.cache.mu.Unlock()
		for _, s := range fetched {
			s.subscribed = true
		}
		c.cache.resubscribe(ctx)
	}
	return len(fetched) == len(outdated)
}

// reviewSubscriptions decides which services join and leave the stream. If changed, the caller must
// resubscribe; empty means that no service is left. Outdated services must be fetched before they
// join: the stream continues at the lowest version of all its services, and the history of the
// cluster may not reach back that far.
func (c *cache) reviewSubscriptions(ctx context.Context) (outdated []*cachedService, changed, empty bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	unused := func(s *cachedService, since time.Duration) bool {
		return len(s.watchers) == 0 && time.Since(s.lastUsed) > since
	}
	started := false // whether the stream has delivered anything
	for name, s := range c.services {
		switch {
		case s.subscribed && unused(s, c.linger):
			s.subscribed = false
			s.streamed = false
			changed = true
		case unused(s, c.linger+forgetAfter):
			delete(c.services, name)
		}
		started = started || (s.subscribed && s.version.index > 0)
	}
	empty = changed
	joined := false
	for _, s := range c.services {
		switch {
		case s.subscribed:
			empty = false
		case unused(s, c.linger):
			s.overdue = false
		case s.excluded != nil:
		case started && time.Since(s.version.verifiedAt) > recentlyVerified:
			outdated, empty = append(outdated, s), false
		default:
			s.subscribed = true
			joined = true
			empty = false
		}
	}
	if joined && !started {
		c.resubscribe(ctx) // Now, because the services would have to be fetched once the stream has started.
		return outdated, false, false
	}
	return outdated, changed || joined, empty
}

// resubscribe replaces the subscription. The caller must hold c.mu.
func (c *cache) resubscribe(ctx context.Context) {
	if c.subscription != nil {
		c.subscription.cancel()
	}
	sub := &subscription{services: map[string]*cachedService{}}
	sub.ctx, sub.cancel = context.WithCancel(ctx)
	for name, s := range c.services {
		if s.subscribed {
			sub.names = append(sub.names, name)
			sub.services[name] = s
		}
	}
	slices.Sort(sub.names)
	if len(sub.names) == 0 {
		c.unavailable = nil // Without a stream, nothing would detect that nodes respond again.
	}
	c.subscription = sub
	concurrent.Notify(c.resubscribed)
}

func (c *cache) currentSubscription() *subscription {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.subscription
}

// start prepares the next try to open the stream. The stream continues at the lowest version of its
// services. If there is none, it starts with snapshots that are not older than the index seen. Data
// of another cluster is invalidated.
func (c *cache) start(sub *subscription, cluster string, seen uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	sub.pending = nil
	sub.node = ""
	sub.watch = ""
	sub.toAck = 0
	sub.after = apiclient.Position{}
	sub.minIndex = 0
	complete := true
	for _, s := range sub.services {
		if cluster != "" && s.version.cluster != "" && s.version.cluster != cluster {
			s.invalidate()
			s.version.cluster = cluster
		}
		v := s.version
		if v.index == 0 || s.data == nil {
			complete = false
			continue
		}
		if !sub.after.Known || v.index < sub.after.Index {
			sub.after = apiclient.Position{Known: true, Index: v.index, Cluster: v.cluster}
		}
		sub.minIndex = max(sub.minIndex, v.index)
	}
	if !complete {
		sub.after = apiclient.Position{Cluster: cluster}
		sub.minIndex = seen
	}
}
