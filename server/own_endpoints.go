package server

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/cluster/gossip"
	"github.com/musterhq/muster/internal/concurrent"
)

const (
	// resolveInterval is how often the host names of the nodes are resolved again.
	resolveInterval = time.Minute

	// resolveTimeout limits the lookup of the names.
	resolveTimeout = 2 * time.Second
)

// ownEndpoints are the addresses on which the nodes of this cluster listen. Health checks must not
// connect to them. The API also refuses checks by their header, but that covers neither tcp checks
// nor the other ports. All methods are safe for concurrent use.
type ownEndpoints struct {
	local   []string // where this node listens
	members func() []string
	lookup  func(ctx context.Context, address string) ([]netip.AddrPort, error)

	latest atomic.Pointer[resolvedAddresses]

	resolving sync.Mutex
	byAddress map[string][]netip.AddrPort // guarded by resolving
}

type resolvedAddresses struct {
	addresses []string
	endpoints []netip.AddrPort
}

// get returns the endpoints without blocking. Call update first.
func (e *ownEndpoints) get() []netip.AddrPort { return e.latest.Load().endpoints }

func (e *ownEndpoints) addresses() []string { return slices.Concat(e.local, e.members()) }

func (e *ownEndpoints) isCurrent() bool {
	latest := e.latest.Load()
	return latest != nil && slices.Equal(latest.addresses, e.addresses())
}

// update resolves the addresses if they have changed. Otherwise it does not block.
func (e *ownEndpoints) update(ctx context.Context) {
	if e.isCurrent() {
		return
	}
	e.resolving.Lock()
	defer e.resolving.Unlock()
	if !e.isCurrent() {
		e.lookUpAll(context.WithoutCancel(ctx)) // Other checks will rely on the result.
	}
}

// run follows the changes of host names until ctx ends.
func (e *ownEndpoints) run(ctx context.Context) {
	for concurrent.Sleep(ctx, resolveInterval) {
		e.resolving.Lock()
		e.lookUpAll(ctx)
		e.resolving.Unlock()
	}
}

// lookUpAll replaces the endpoints. The caller holds the lock.
func (e *ownEndpoints) lookUpAll(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()

	next := resolvedAddresses{addresses: e.addresses()}
	previous := e.byAddress
	e.byAddress = concurrent.AskAll(next.addresses, func(address string) ([]netip.AddrPort, error) {
		if endpoints, err := e.lookup(ctx, address); err == nil {
			return endpoints, nil
		}
		return previous[address], nil // A failure of the name server must not open a port to checks.
	})
	for _, endpoints := range e.byAddress {
		next.endpoints = append(next.endpoints, endpoints...)
	}
	e.latest.Store(&next)
}

// resolve returns the IP addresses of a host:port, or nil if the name is unknown.
func resolve(address string) []netip.AddrPort {
	ctx, cancel := context.WithTimeout(context.Background(), resolveTimeout)
	defer cancel()
	endpoints, _ := gossip.Resolve(ctx, address)
	return endpoints
}
