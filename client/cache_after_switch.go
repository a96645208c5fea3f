package client

import (
	"context"
	"errors"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
)

const (
	// registrationTime is how long applications may need to register again after this client has
	// switched to a new cluster. They notice that cluster with a heartbeat, and switch to it with a
	// later one. So it is enough for a TTL of 45 s.
	registrationTime = 30 * time.Second

	// registrationPoll is the average time between two requests that find out whether they have.
	registrationPoll = time.Second
)

var errNotRegisteredAgain = errors.New(
	"cluster was replaced; waiting for instances to re-register")

// awaitRegistrations keeps the cache in use after the cluster was replaced, as if no node
// responded. An empty registry would fail calls to instances that work. It returns when each
// service on the stream has as many healthy instances as in the cache, after
// registrationTime, or when ctx ends.
func (c *Client) awaitRegistrations(ctx context.Context) {
	ctx, cancel := context.WithDeadline(ctx, c.calls.ReplacedAt().Add(registrationTime))
	defer cancel()
	for ctx.Err() == nil {
		c.cache.setUnavailable(errNotRegisteredAgain)
		response, err := apiclient.Do(ctx, c.calls, apiclient.ListServices(apiclient.Query{}))
		if err == nil && !c.cache.hasMoreHealthy(response.Body.Services) {
			return
		}
		concurrent.Sleep(ctx, jitter(registrationPoll))
	}
}

// hasMoreHealthy reports whether a service on the stream has more healthy instances in the
// cache than in a list.
func (c *cache) hasMoreHealthy(list []api.ServiceSummary) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	healthy := map[string]int{}
	for _, s := range list {
		healthy[s.Name] = s.Healthy
	}
	for name, s := range c.services {
		hasFallback := s.isOnStream() && s.data != nil
		if hasFallback && s.data.healthy > healthy[name] {
			return true
		}
	}
	return false
}
