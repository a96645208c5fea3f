package client

import (
	"context"
	"errors"
	"maps"
	"time"

	"github.com/musterhq/muster/internal/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
)

const (
	// registrationTime is how long applications may need to register again after this client has switched to a new cluster. They notice
	// that cluster with a heartbeat, and switch to it with a later one. So it is enough for a TTL of 45 s.
	registrationTime = 30 * time.Second

	// registrationPoll is the average time between two requests that find out whether they have.
	registrationPoll = time.Second
)

var errNotRegisteredAgain = errors.New("the cluster was replaced by another one, and instances have not registered there yet")

// awaitRegistrations keeps the cache in use after the cluster was replaced, as if no node responded. An empty registry would fail
// calls to instances that work. It returns when each service of the subscription has as many healthy instances as in the cache,
// after registrationTime, or when the subscription ends.
func (c *Client) awaitRegistrations(sub *subscription) {
	ctx, cancel := context.WithDeadline(sub.ctx, c.calls.ReplacedAt().Add(registrationTime))
	defer cancel()
	for ctx.Err() == nil {
		c.cache.setOutdated(errNotRegisteredAgain)
		c.cache.setUnavailable(errNotRegisteredAgain)
		response, err := apiclient.Do(ctx, c.calls, apiclient.ListServices(apiclient.Query{}))
		missing := c.cache.healthyCounts(sub)
		for _, s := range response.Body.Services {
			missing[s.Name] -= s.Healthy
		}
		maps.DeleteFunc(missing, func(_ string, count int) bool { return count <= 0 })
		if err == nil && len(missing) == 0 {
			return
		}
		concurrent.Sleep(ctx, jitter(registrationPoll))
	}
}

// healthyCounts returns how many healthy instances the services of a subscription have.
func (c *cache) healthyCounts(sub *subscription) map[string]int {
	c.mu.Lock()
	defer c.mu.Unlock()
	counts := map[string]int{}
	for name, s := range sub.services {
		if s.data != nil {
			counts[name] = len(s.data.healthy)
		}
	}
	return counts
}
