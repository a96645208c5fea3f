package client

import (
	"context"
	"slices"
	"time"

	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
)

// cachedNodesWait limits the wait for the addresses of the nodes, if the cache has older ones.
const cachedNodesWait = 3 * time.Second

// LocalAddress returns the IP address that an application on this machine should register. This is
// the source address of the machine's connections to the registry nodes. Behind NAT, for example in
// a container with published ports, configure the address explicitly instead. If the address can
// change, see [Client.AwaitAddressChange].
//
// LocalAddress returns a loopback address only if the whole cluster runs on loopback. If
// [Config.Addrs] contains only loopback addresses, LocalAddress asks the cluster for the nodes'
// advertised addresses. It then returns the source address for reaching those nodes.
//
// The cluster's answer is cached in memory and in [Config.CacheFile]. If a later request fails or
// takes more than 3 seconds, the cached answer is used. Without a cached answer, LocalAddress waits
// for the request to complete and returns an error if it fails.
func (c *Client) LocalAddress(ctx context.Context) (string, error) {
	return apiclient.LocalAddress(ctx, c.config.Addrs, c.advertisedAddresses)
}

// advertisedAddresses returns the addresses of all nodes, from a node or else from the cache.
func (c *Client) advertisedAddresses(ctx context.Context) ([]string, error) {
	c.cache.mu.Lock()
	cached := c.cache.nodes
	c.cache.mu.Unlock()
	if len(cached) > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, cachedNodesWait)
		defer cancel()
	}

	advertised, err := apiclient.AdvertisedAddresses(ctx, c.calls)
	if err != nil && len(cached) > 0 {
		return cached, nil
	}
	if err != nil {
		return nil, err
	}
	if !slices.Equal(advertised, cached) {
		c.cache.mu.Lock()
		c.cache.nodes = advertised
		c.cache.mu.Unlock()
		concurrent.Notify(c.cache.unsaved)
	}
	return advertised, nil
}
