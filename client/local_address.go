package client

import (
	"context"
	"slices"
	"time"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
)

// cachedNodesWait limits the wait for the addresses of the nodes, if the cache has older ones.
const cachedNodesWait = 3 * time.Second

// LocalAddress returns the IP address that an application on this machine should register. This is
// the source address of the machine's connections to the registry nodes. Behind NAT, for example in
// a container with published ports, configure the address explicitly instead. If the address can
// change, see [Client.AwaitAddressChange].
//
// If [Config.Addrs] contains only loopback addresses, LocalAddress asks the nodes for their
// advertised addresses and returns the source address that is used to reach those. It returns a
// loopback address only if the whole cluster runs on loopback.
//
// The advertised addresses are cached in memory and in [Config.CacheFile]. LocalAddress falls back
// to the cache if fetching them fails or takes more than 3 seconds. When nothing is cached, the
// 3-second limit does not apply and a failed fetch is an error.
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
