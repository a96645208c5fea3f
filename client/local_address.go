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

// LocalAddress returns the IP address that an application on this machine should register, which is
// the source address that the machine uses to reach the registry nodes. Behind NAT, for example in
// a container with published ports, configure the address explicitly instead. If the address can
// change, see [Client.AwaitAddressChange].
//
// If [Config.Addrs] contains only loopback addresses, LocalAddress asks a node for the advertised
// addresses of all nodes and uses those. It therefore returns a loopback address only if the whole
// cluster runs on loopback. If the request fails or takes more than 3 seconds, LocalAddress falls
// back to the previous response, which is persisted in [Config.CacheFile]. If there is no previous
// response, it waits longer and returns an error if the request fails.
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
