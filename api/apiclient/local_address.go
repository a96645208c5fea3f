package apiclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
)

// LocalAddress returns the IP address from which this machine reaches the nodes at the configured
// addresses. If all of them are on loopback, it calls advertised, which usually calls
// [AdvertisedAddresses], and uses its result instead.
func LocalAddress(
	ctx context.Context, configured []string, advertised func(context.Context) ([]string, error),
) (string, error) {
	local, err := sourceAddress(ctx, configured)
	if err != nil {
		return "", err
	}
	if !local.IsLoopback() {
		return local.String(), nil
	}
	nodes, err := advertised(ctx)
	if err != nil {
		return "", fmt.Errorf("fetch node addresses: %w", err)
	}
	if local, err = sourceAddress(ctx, nodes); err != nil {
		return "", err
	}
	return local.String(), nil
}

// AdvertisedAddresses asks a node for the HTTP and peer addresses of all nodes. Those that are
// unknown are empty.
func AdvertisedAddresses(ctx context.Context, c *Client) (addresses []string, _ error) {
	response, err := Do(ctx, c, WithTimeout(GetCluster(), c.timeout))
	for _, node := range response.Body.Nodes {
		addresses = append(addresses, node.HTTP, node.Peer)
	}
	return addresses, err
}

// sourceAddress returns the address from which this machine reaches the first node that is not at a
// loopback address. It returns a loopback address if all nodes have one. Nodes are given as URLs or
// as host and port; empty ones are skipped.
func sourceAddress(ctx context.Context, nodes []string) (loopback netip.Addr, failure error) {
	for _, node := range nodes {
		if node == "" {
			continue
		}
		switch local, err := routeToNode(ctx, node); {
		case err != nil:
			failure = fmt.Errorf("determine local address used to reach %s: %w", node, err)
		case local.IsLoopback():
			loopback = local
		default:
			return local, nil
		}
	}
	if failure == nil && !loopback.IsValid() {
		failure = errors.New("node has not joined a cluster yet")
	}
	return loopback, failure
}

func routeToNode(ctx context.Context, node string) (netip.Addr, error) {
	u, err := ParseAddress(node)
	if err != nil {
		return netip.Addr{}, err
	}
	return RouteTo(ctx, u.Hostname(), u.Port())
}

// RouteTo asks the kernel for the source address of packets to a host. It sends nothing to the
// host.
func RouteTo(ctx context.Context, host, port string) (netip.Addr, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "udp", net.JoinHostPort(host, cmp.Or(port, "80")))
	if err != nil {
		return netip.Addr{}, err
	}
	defer func() { _ = conn.Close() }()
	local, err := netip.ParseAddrPort(conn.LocalAddr().String())
	return local.Addr(), err
}
