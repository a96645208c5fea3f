package proxy

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/ipaddr"
)

// How long an [addressGuard] waits until it asks again where the nodes are.
const (
	guardRefreshInterval = time.Minute
	guardRetryInterval   = 2 * time.Second
)

// addressGuard keeps callers on other machines from what only this machine can reach. Without it, a
// tenant could register the port behind another service's forwarder, or the port of its proxy, and
// so bypass the access rules.
//
// Loopback is allowed if the nodes are only on loopback, because then all tenants are on this
// machine. While that is unknown, it is prohibited. The methods are safe for concurrent use.
type addressGuard struct {
	localAddress func(context.Context) (string, error) // see [client.Client.LocalAddress]
	asked        chan struct{}                         // closed when localAddress has returned once

	mu          sync.Mutex
	loopbackErr error // why loopback is prohibited, or nil
}

func newAddressGuard(localAddress func(context.Context) (string, error)) *addressGuard {
	return &addressGuard{localAddress: localAddress, asked: make(chan struct{})}
}

// run follows where the nodes are, until ctx ends. A cluster that begins on loopback can be opened
// to the network while the proxy runs.
func (g *addressGuard) run(ctx context.Context) {
	wait := g.refresh(ctx)
	close(g.asked)
	for concurrent.Sleep(ctx, wait) {
		wait = g.refresh(ctx)
	}
}

// refresh decides about loopback, and returns how long the decision lasts.
func (g *addressGuard) refresh(ctx context.Context) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	local, err := g.localAddress(ctx)
	nodesAreOnLoopback := net.ParseIP(local).IsLoopback()

	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case err != nil:
		g.loopbackErr = fmt.Errorf("%w: instance has a loopback address, "+
			"which is allowed only if the cluster is known to listen on loopback "+
			"(failed to check the cluster's address: %w)", errProhibited, err)
	case nodesAreOnLoopback:
		g.loopbackErr = nil
	default:
		g.loopbackErr = fmt.Errorf("%w: instance has a loopback address; "+
			"register it with a routable address (this machine's address is %s)", errProhibited, local)
	}

	if apiclient.IsTemporary(err) {
		return guardRetryInterval
	}
	return guardRefreshInterval
}

// check returns an error if the proxy must not connect to an instance at an address.
func (g *addressGuard) check(ctx context.Context, address netip.Addr) error {
	isLoopback := !address.IsValid() // A target with only a port is on this machine.
	for _, a := range ipaddr.Destinations(address) {
		if a.IsLinkLocalUnicast() || ipaddr.IsMetadataService(a) {
			return fmt.Errorf("%w: instance has a link-local or cloud metadata address; "+
				"register it with a routable address", errProhibited)
		}
		if a.IsLoopback() || a.IsUnspecified() { // As a target, both mean this machine.
			isLoopback = true
		}
	}
	if !isLoopback {
		return nil
	}

	select {
	case <-g.asked:
	case <-ctx.Done():
		return ctx.Err()
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.loopbackErr
}
