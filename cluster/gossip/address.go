package gossip

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
)

// resolveInterval is how often the name in [Config.AdvertiseGossip] is resolved, and how long that may take.
const resolveInterval = 2 * time.Second

// advertiser runs gossip with the current IP address of [Config.AdvertiseGossip]. Memberlist takes no name, and can't change its
// address while it runs. The name of a new container is often unknown at first, or still has the address of the last one.
// It is used by one goroutine at a time.
type advertiser struct {
	gossip *gossip
	config Config
	fail   func(error)
	log    *slog.Logger

	address netip.AddrPort // with which gossip runs; the zero value before
	warned  bool
}

// start starts gossip, unless its name can't be resolved yet.
func (a *advertiser) start(ctx context.Context) error {
	if a.config.AdvertiseGossip == "" {
		return a.gossip.start(a.config, netip.AddrPort{})
	}
	return a.update(ctx)
}

// run follows the name until ctx ends.
func (a *advertiser) run(ctx context.Context) {
	for a.config.AdvertiseGossip != "" && concurrent.Sleep(ctx, resolveInterval) {
		if err := a.update(ctx); err != nil {
			a.fail(err)
			return
		}
	}
}

// update resolves the name, and starts gossip again if its address has changed. A name that can't be resolved changes nothing.
func (a *advertiser) update(ctx context.Context) error {
	resolving, cancel := context.WithTimeout(ctx, resolveInterval)
	defer cancel()
	addresses, err := a.config.resolve(resolving, a.config.AdvertiseGossip)
	if err != nil && !a.address.IsValid() && !a.warned {
		a.warned = true
		a.log.Warn("the name in --advertise-gossip can't be resolved, and gossip waits for it: "+
			"if this persists, correct it, or the name service of this machine", "error", err)
	}
	if err != nil || slices.Contains(addresses, a.address) {
		return nil
	}
	isIPv4 := func(a netip.AddrPort) bool { return a.Addr().Is4() }
	address := addresses[max(slices.IndexFunc(addresses, isIPv4), 0)]
	if a.address.IsValid() || a.warned {
		a.log.Info("the name in --advertise-gossip has a new address", "name", a.config.AdvertiseGossip, "address", address)
	}
	a.address = address
	if err := a.gossip.stop(); err != nil {
		return fmt.Errorf("close the gossip port: %w", err)
	}
	return a.gossip.start(a.config, address)
}
