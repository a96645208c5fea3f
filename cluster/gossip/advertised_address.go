package gossip

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
)

// resolveInterval is how often the name in [Config.Advertise] is resolved, and how long that may
// take.
const resolveInterval = 2 * time.Second

// advertiser runs gossip with the current IP address of [Config.Advertise]. Memberlist takes no
// name, and can't change its address while it runs. The name of a new container is often unknown at
// first, or still resolves to the address of the previous container. An advertiser is used by one
// goroutine at a time.
type advertiser struct {
	*Gossip

	address netip.AddrPort // the address with which gossip runs; the zero value until gossip has started
	warned  bool           // the warning that the name can't be resolved was logged
}

// Start opens the gossip port, or does so later if the name in [Config.Advertise] can't be resolved
// yet. Errors after Start has returned go to fail. Call it once.
func (g *Gossip) Start(ctx context.Context, membership Membership, fail func(error)) error {
	g.membership = membership
	if g.config.Advertise == "" {
		return g.open(netip.AddrPort{})
	}
	a := &advertiser{Gossip: g}
	if err := a.update(ctx); err != nil {
		return err
	}
	g.stopAdvertiser = concurrent.Start(ctx, func(ctx context.Context) {
		for concurrent.Sleep(ctx, resolveInterval) {
			if err := a.update(ctx); err != nil {
				fail(err)
				return
			}
		}
	})
	return nil
}

// Stop tells the other nodes that this one leaves, and closes the port.
// It can be called more than once, and without a start.
func (g *Gossip) Stop() error {
	g.stopAdvertiser() // The advertiser must not open the port again.
	return g.leave()
}

// update resolves the name, and starts gossip again if its address has changed.
// A name that can't be resolved changes nothing.
func (a *advertiser) update(ctx context.Context) error {
	resolving, cancel := context.WithTimeout(ctx, resolveInterval)
	defer cancel()
	addresses, err := a.config.Resolve(resolving, a.config.Advertise)
	if err != nil {
		if !a.address.IsValid() && !a.warned {
			a.warned = true
			a.log.Warn("failed to resolve advertised gossip address; retrying", "error", err,
				"hint", "if this persists, check the advertise-gossip setting and this machine's DNS configuration")
		}
		return nil
	}
	if slices.Contains(addresses, a.address) {
		return nil
	}

	isIPv4 := func(a netip.AddrPort) bool { return a.Addr().Is4() }
	address := addresses[max(slices.IndexFunc(addresses, isIPv4), 0)]
	if a.address.IsValid() || a.warned {
		a.log.Info("advertised gossip address changed", "name", a.config.Advertise, "address", address)
	}

	a.address = address
	if err := a.leave(); err != nil {
		return fmt.Errorf("close gossip port: %w", err)
	}
	return a.open(address)
}
