package grpcresolver

import (
	"net/url"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc/attributes"
	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/resolver"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/lb/roster"
	"github.com/musterhq/muster/internal/testutil/rostertest"
	"github.com/musterhq/muster/internal/testutil/sourcetest"
	"github.com/musterhq/muster/mtls"
	"github.com/musterhq/muster/registry"
)

// recordingClientConn knows the addresses of its open connections.
type recordingClientConn struct {
	fakeClientConn
	open sync.Map // *recordedSubConn to its resolver.Address
}

type recordedSubConn struct {
	balancer.SubConn
	open *sync.Map
}

func (c *recordingClientConn) NewSubConn(a []resolver.Address, o balancer.NewSubConnOptions) (balancer.SubConn, error) {
	fake, err := c.fakeClientConn.NewSubConn(a, o)
	conn := &recordedSubConn{fake, &c.open}
	c.open.Store(conn, a[0])
	return conn, err
}

func (c *recordedSubConn) Shutdown() { c.open.Delete(c) }

func (c *recordingClientConn) addresses() (open []resolver.Address) {
	for _, address := range c.open.Range {
		open = append(open, address.(resolver.Address))
	}
	slices.SortFunc(open, func(a, b resolver.Address) int { return int(processAt(a).id[0]) - int(processAt(b).id[0]) })
	return open
}

func TestEachAddressHasOneConnectionToItsNewestInstance(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		rapid.SyncTest(t, func(t *rapid.T) {
			cc := &recordingClientConn{}
			target := resolver.Target{URL: url.URL{Scheme: Scheme}}
			b := balancerBuilder{}.Build(cc, balancer.BuildOptions{Target: target})
			r := &serviceResolver{service: "payments"}
			r.builder = &builder{source: sourcetest.Empty(), options: &options{strategy: "random"}}
			var instances roster.List
			m := mutualTLS{id: &mtls.Identity{}}
			for range 10 {
				instances = instances.With(rostertest.DrawChanges(t))
				m.generation += rapid.SampledFrom([]int{0, 0, 1}).Draw(t, "renewals")
				state := &resolverState{resolver: r, endpoints: r.chooser.choose(instances, m)}
				update := resolver.State{Attributes: attributes.New(stateKey{}, state)}
				if err := b.UpdateClientConnState(balancer.ClientConnState{ResolverState: update}); err != nil {
					t.Fatal(err)
				}
				synctest.Wait()

				want := newestAddresses(instances, m)
				if got := cc.addresses(); !slices.EqualFunc(got, want, resolver.Address.Equal) {
					t.Errorf("connections to %v, want %v", got, want)
				}
				isAt := func(e resolver.Endpoint, a resolver.Address) bool { return e.Addresses[0].Equal(a) }
				if !slices.EqualFunc(state.endpoints.list, want, isAt) {
					t.Errorf("endpoints %v, want %v", state.endpoints.list, want)
				}
			}
			b.Close()
			if open := cc.addresses(); len(open) > 0 {
				t.Errorf("connections to %v after Close, want none", open)
			}
		})
	})
}

func newestAddresses(instances roster.List, m mutualTLS) (addresses []resolver.Address) {
	for _, i := range instances {
		isNewer := func(other *registry.Instance) bool { return other.Port == i.Port && newestFirst(other, i) < 0 }
		if !slices.ContainsFunc(instances, isNewer) {
			addresses = append(addresses, endpointOf(i, m).Addresses[0])
		}
	}
	return addresses
}
