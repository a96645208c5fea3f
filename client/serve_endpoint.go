package client

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"

	"github.com/musterhq/muster/registry"
)

// planEndpoint decides from the listener where the instance is registered, and validates the instance.
func (s *service) planEndpoint() error {
	instance := &s.life.Instance
	listening, err := netip.ParseAddrPort(s.listener.Addr().String())
	if needsListener := instance.Address == "" || instance.Port == 0; needsListener && err != nil {
		return fmt.Errorf("the listener's address %s has no IP address and port; set them in the instance",
			s.listener.Addr())
	}
	instance.Port = cmp.Or(instance.Port, int(listening.Port()))

	ip := listening.Addr().Unmap()
	switch {
	case instance.Address != "", ip.IsLoopback():
	case ip.IsUnspecified():
		s.life.WatchAddress = s.client.AwaitAddressChange
	default:
		instance.Address = ip.String()
	}
	s.life.SetAddress = func(ctx context.Context, i *registry.Instance) (err error) {
		if i.Address == "" {
			i.Address, err = s.findAddress(ctx, ip)
		}
		return err
	}

	sample := *instance
	sample.Address = cmp.Or(sample.Address, "localhost")
	_, _, err = s.client.documentOf(sample, nil)
	return err
}

// findAddress returns the address to register for a listener at a loopback or unspecified address.
// It aborts the service if callers could not reach that listener.
func (s *service) findAddress(ctx context.Context, listening netip.Addr) (string, error) {
	address, err := s.client.LocalAddress(ctx)
	if err != nil {
		return "", fmt.Errorf("detect local address: %w", err)
	}
	local, _ := netip.ParseAddr(address) // It is an IP address.
	reachable, err := reachableAddress(listening, local)
	if err != nil {
		s.abort(err)
		return "", err
	}
	return reachable.String(), nil
}

// reachableAddress is the decision of [service.findAddress]. local is [Client.LocalAddress].
func reachableAddress(listening, local netip.Addr) (netip.Addr, error) {
	acceptsLocal := listening.Is6() || local.Is4() // A listener at :: accepts both versions.
	switch {
	case listening.IsLoopback() && local.IsLoopback():
		return listening, nil
	case listening.IsUnspecified() && acceptsLocal:
		return local, nil
	}
	return netip.Addr{}, fmt.Errorf("the server listens only at %s, but the cluster knows this machine as %s; "+
		`listen at all addresses, as with ":8080", or set the instance's Address`, listening, local)
}
