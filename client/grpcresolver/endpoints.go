package grpcresolver

import (
	"cmp"
	"net"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/grpc/attributes"
	"google.golang.org/grpc/resolver"

	"github.com/musterhq/muster/internal/lb/roster"
	"github.com/musterhq/muster/registry"
)

// endpoints are the instances that get a connection. The lists are immutable.
type endpoints struct {
	instances roster.List
	list      []resolver.Endpoint // one for each instance, in the same order
	mutualTLS mutualTLS
}

// since returns the instances whose endpoints differ from older ones.
func (e *endpoints) since(old *endpoints) (removed []string, updated []*registry.Instance) {
	for _, c := range e.instances.Since(old.instances) {
		if c.New == nil {
			removed = append(removed, c.ID)
		} else {
			updated = append(updated, c.New)
		}
	}
	if e.mutualTLS != old.mutualTLS {
		updated = e.instances
	}
	return removed, updated
}

// endpointChooser turns the healthy instances into endpoints. The zero value is ready to use.
type endpointChooser struct {
	healthy   roster.List
	byAddress roster.ByAddress
	chosen    endpoints
}

// choose returns the endpoints for the healthy instances. Of several instances with the same
// address, only the newest one is used: gRPC would merge them into one endpoint.
func (c *endpointChooser) choose(healthy roster.List, m mutualTLS) endpoints {
	affected, removed := c.byAddress.Apply(healthy.Since(c.healthy))
	c.healthy = healthy
	var newest []*registry.Instance
	for _, group := range affected {
		for _, i := range group {
			removed = append(removed, i.ID)
		}
		newest = append(newest, slices.MinFunc(group, newestFirst))
	}
	next := endpoints{instances: c.chosen.instances.With(removed, newest), mutualTLS: m}

	removed, updated := next.since(&c.chosen)
	added := make([]resolver.Endpoint, len(updated))
	for n, i := range updated {
		added[n] = endpointOf(i, m)
	}
	next.list = roster.Replace(c.chosen.list, removed, added, func(e resolver.Endpoint) string {
		return processAt(e.Addresses[0]).id
	})
	c.chosen = next
	return next
}

func newestFirst(a, b *registry.Instance) int {
	return cmp.Or(cmp.Compare(b.Incarnation, a.Incarnation), strings.Compare(a.ID, b.ID))
}

type processKey struct{}

// process is an attribute of an address. If it changes, gRPC connects again, without the backoff
// that the previous process has caused.
type process struct{ id, registration string }

func processAt(a resolver.Address) process { return a.Attributes.Value(processKey{}).(process) }

func endpointOf(i *registry.Instance, m mutualTLS) resolver.Endpoint {
	registration := cmp.Or(i.RegistrationID, strconv.FormatUint(i.Incarnation, 10))
	connection := attributes.New(processKey{}, process{i.ID, registration})
	if m.id != nil && i.Identity {
		connection = connection.WithValue(mutualTLSKey{}, m)
	}
	address := net.JoinHostPort(i.Address, strconv.Itoa(i.Port))
	return resolver.Endpoint{Addresses: []resolver.Address{{Addr: address, Attributes: connection}}}
}
