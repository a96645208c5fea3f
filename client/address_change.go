package client

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/ipaddr"
)

const (
	// addressInterval is how often the routes to the nodes are checked.
	addressInterval = 3 * time.Second

	// addressChecks is how many checks in a row must find an address outdated. While an interface
	// restarts, the default route can stand in for its routes.
	addressChecks = 3
)

// AwaitAddressChange blocks until this machine's local address changes, and returns the new
// address. Pass the current address, as returned by [Client.LocalAddress].
//
// A change is detected after about 10 seconds. Losing the route to the nodes does not count as a
// change. AwaitAddressChange returns an error only if ctx is done.
func (c *Client) AwaitAddressChange(ctx context.Context, address string) (string, error) {
	w := addressWatch{nodes: c.knownNodes, routesTo: routesTo, isLocal: ipaddr.IsLocal, find: c.LocalAddress}
	return w.awaitChange(ctx, address)
}

// knownNodes returns the nodes in the order in which [Client.LocalAddress] tries them.
func (c *Client) knownNodes() []string {
	c.cache.mu.Lock()
	defer c.cache.mu.Unlock()
	nodes := slices.Concat(c.config.Addrs, c.cache.nodes)
	return slices.DeleteFunc(nodes, func(node string) bool { return node == "" })
}

// addressWatch has the questions to the network, so that tests can answer them.
type addressWatch struct {
	nodes    func() []string
	routesTo func(ctx context.Context, node string) (sources []netip.Addr, complete bool)
	isLocal  func(ctx context.Context, address string) bool
	find     func(context.Context) (string, error)
}

func (w addressWatch) awaitChange(ctx context.Context, address string) (string, error) {
	outdated := 0
	for concurrent.Sleep(ctx, addressInterval) {
		if w.isCurrent(ctx, address) {
			outdated = 0
			continue
		}
		outdated++
		if outdated < addressChecks {
			continue
		}
		next, err := w.find(ctx)
		if err != nil {
			continue
		}
		if next != address {
			return next, nil
		}
		outdated = 0
	}
	return "", ctx.Err()
}

// isCurrent sends nothing to the nodes. As in [Client.LocalAddress], the first node that is not on
// loopback decides. So the answer does not depend on which node the client uses at the moment.
// A loopback address is never current: only a node can tell if the cluster is still on loopback.
func (w addressWatch) isCurrent(ctx context.Context, address string) bool {
	ip, _ := netip.ParseAddr(address)
	for _, node := range w.nodes() {
		sources, complete := w.routesTo(ctx, node)
		switch {
		case slices.ContainsFunc(sources, netip.Addr.IsLoopback):
			continue
		case slices.Contains(sources, ip):
			return true
		case !complete && w.isLocal(ctx, address):
			return true // The missing route may be the one from this address.
		case len(sources) > 0:
			return false
		}
	}
	return false
}

// routesTo returns the source address for each IP address of a node, because DNS may change their
// order. It also reports whether all of them have a route.
func routesTo(ctx context.Context, node string) (sources []netip.Addr, complete bool) {
	u, err := apiclient.ParseAddress(node)
	if err != nil {
		return nil, false
	}
	ips, err := net.DefaultResolver.LookupHost(ctx, u.Hostname())
	if err != nil {
		return nil, false
	}
	for _, ip := range ips {
		if source, err := apiclient.RouteTo(ctx, ip, u.Port()); err == nil {
			sources = append(sources, source)
		}
	}
	return sources, len(sources) == len(ips)
}
