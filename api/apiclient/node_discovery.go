package apiclient

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/backoff"
	"github.com/musterhq/muster/internal/concurrent"
)

// A client that is in use updates its endpoints every refreshInterval on average, and sooner after
// a failure. The delay after a failure starts at minRefreshDelay and doubles while nodes keep
// failing, so that clients do not overload busy nodes.
const (
	refreshInterval = 90 * time.Second
	minRefreshDelay = 500 * time.Millisecond
	maxRefreshDelay = 30 * time.Second
)

// refresher tells [KeepEndpointsFresh] when to update the endpoints.
type refresher struct {
	used   chan struct{} // has an element if a node has responded to a call since the last refresh
	failed chan struct{} // has an element if a node failed and another one responded
}

// refreshEndpoints asks a node for the members of the cluster and adds them to the endpoints of the
// client. It removes former members, but never a configured address.
func refreshEndpoints(ctx context.Context, c *Client) error {
	call := untyped(getAddresses())
	result, _, err := sendToNodes(ctx, c, call, c.endpoints.order(preferWatched, call.timeout))
	if err != nil {
		return err
	}
	cluster := result.Body.(api.ClusterAddresses)
	if cluster.ID == "" {
		return errors.New("node has not joined a cluster")
	}
	var addresses []string
	for _, node := range cluster.Nodes {
		addresses = append(addresses, node.HTTP)
	}
	c.endpoints.setDiscovered(addresses)
	return nil
}

// KeepEndpointsFresh calls [refreshEndpoints] at the first use of the client, regularly and after
// the failure of a node, until ctx ends. It makes no calls while the client is not used.
func KeepEndpointsFresh(ctx context.Context, c *Client) {
	delay, afterFailure := rand.N(minRefreshDelay), backoff.New(minRefreshDelay, maxRefreshDelay)
	for refreshed := false; concurrent.Sleep(ctx, delay) && c.awaitQuickResponse(ctx); {
		switch err := refreshEndpoints(ctx, c); {
		case err == nil:
			refreshed = true
		case errors.Is(err, api.ErrUnauthorized) && c.credentials.source.isAnonymous():
			return // The client reads public services of a secure cluster, which would refuse and log each further try.
		}
		if !refreshed { // Try again soon, because the client may know only one node.
			concurrent.Notify(c.refresher.used)
			concurrent.Notify(c.refresher.failed)
		}
		select {
		case <-time.After(refreshInterval/2 + rand.N(refreshInterval)):
			delay = 0
			afterFailure.Reset()
			if refreshed && len(c.refresher.used) > 0 {
				<-c.refresher.used // Right after the next response, its connection is idle.
			}
		case <-c.refresher.failed:
			delay = afterFailure.Next()
		case <-ctx.Done():
		}
	}
}

// awaitQuickResponse waits until the client is used, and for longer if the cluster is slow.
// It returns false if ctx ends first.
func (c *Client) awaitQuickResponse(ctx context.Context) bool {
	for start := time.Now(); concurrent.Receive(ctx, c.refresher.used); {
		if c.latencies.expected(heartbeat) < localHedgeDelay || time.Since(start) > latencyLifetime {
			c.endpoints.stayAt(nil, false) // The refresh finds out whether the preferred node has recovered.
			return true
		}
	}
	return false
}
