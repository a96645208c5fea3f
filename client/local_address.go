package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
)

// cachedNodesWait limits the wait for the addresses of the nodes, if the cache has older ones.
const cachedNodesWait = 3 * time.Second

// LocalAddress returns the IP address under which an application on this machine should register:
// the one from which the machine reaches the nodes of the registry. Behind NAT, for example in a
// container with published ports, configure the address instead. If the address can change, see
// [Client.AwaitAddressChange].
//
// If [Config.Addrs] has only loopback addresses, LocalAddress asks a node for the addresses that
// the nodes advertise. So it returns a loopback address only if the whole cluster uses loopback
// addresses. If that request fails or takes 3 s, it uses the last answer, which [Config.CacheFile]
// keeps. Without such an answer, it waits longer, and returns the error of the request.
func (c *Client) LocalAddress(ctx context.Context) (string, error) {
	local, err := sourceAddress(ctx, c.config.Addrs)
	if err != nil {
		return "", err
	}
	if !local.IsLoopback() {
		return local.String(), nil
	}
	advertised, err := c.advertisedAddresses(ctx)
	if err != nil {
		return "", fmt.Errorf("ask for the addresses of the nodes: %w", err)
	}
	if local, err = sourceAddress(ctx, advertised); err != nil {
		return "", err
	}
	return local.String(), nil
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

	response, err := apiclient.Do(ctx, c.calls, apiclient.WithTimeout(apiclient.GetCluster(), c.config.Timeout))
	if err != nil && len(cached) > 0 {
		return cached, nil
	}
	if err != nil {
		return nil, err
	}
	var advertised []string
	for _, node := range response.Body.Nodes {
		advertised = append(advertised, node.HTTP, node.Peer)
	}
	if !slices.Equal(advertised, cached) {
		c.cache.mu.Lock()
		c.cache.nodes = advertised
		c.cache.mu.Unlock()
		concurrent.Notify(c.cache.unsaved)
	}
	return advertised, nil
}

// sourceAddress returns the address from which this machine reaches the first node that is not at a
// loopback address. It returns a loopback address if all nodes have one. Nodes are given as URLs or
// as host and port; empty ones are skipped.
func sourceAddress(ctx context.Context, nodes []string) (loopback netip.Addr, failure error) {
	for _, node := range nodes {
		if node == "" {
			continue
		}
		switch local, err := routeTo(ctx, node); {
		case err != nil:
			failure = fmt.Errorf("find the local address for connections to %s: %w", node, err)
		case local.IsLoopback():
			loopback = local
		default:
			return local, nil
		}
	}
	if failure == nil && !loopback.IsValid() {
		failure = errors.New("the node has not joined a cluster yet")
	}
	return loopback, failure
}

// routeTo asks the kernel for the source address of packets to a node.
// It sends nothing to the node.
func routeTo(ctx context.Context, node string) (netip.Addr, error) {
	u, err := apiclient.ParseAddress(node)
	if err != nil {
		return netip.Addr{}, err
	}
	return routeToHost(ctx, u.Hostname(), u.Port())
}

func routeToHost(ctx context.Context, host, port string) (netip.Addr, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "udp", net.JoinHostPort(host, cmp.Or(port, "80")))
	if err != nil {
		return netip.Addr{}, err
	}
	defer func() { _ = conn.Close() }()
	local, err := netip.ParseAddrPort(conn.LocalAddr().String())
	return local.Addr(), err
}
