package balancers

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/go-kit/kit/endpoint"
	"github.com/go-kit/kit/sd"
	gokit "github.com/go-kit/kit/sd/lb"
	kratosregistry "github.com/go-kratos/kratos/v2/registry"
	"github.com/go-kratos/kratos/v2/selector"
	kratosp2c "github.com/go-kratos/kratos/v2/selector/p2c"
	kratosrandom "github.com/go-kratos/kratos/v2/selector/random"
	kratoswrr "github.com/go-kratos/kratos/v2/selector/wrr"

	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// subject is a balancer to measure, used as its documentation recommends. The function that make returns chooses an
// instance, ends the call successfully, and returns the address of the instance.
type subject struct {
	name string
	make func(tb testing.TB, n int) func() string
}

func subjects() (all []subject) {
	for _, strategy := range lb.Strategies() {
		all = append(all, subject{"muster/" + strategy, func(tb testing.TB, n int) func() string {
			return newMuster(tb, strategy, n, weight)
		}})
	}
	return append(all,
		subject{"muster/p2c, equal weights", func(tb testing.TB, n int) func() string {
			return newMuster(tb, "p2c", n, func(int) int { return registry.DefaultWeight })
		}},
		subject{"floor/round_robin", newCounter},
		subject{"floor/p2c", newTwoChoices},
		subject{"grpc/round_robin", func(tb testing.TB, n int) func() string { return newGRPC(tb, "round_robin", `{}`, n) }},
		subject{"grpc/least_request", func(tb testing.TB, n int) func() string {
			return newGRPC(tb, "least_request_experimental", `{"choiceCount": 2}`, n)
		}},
		subject{"grpc/weighted", func(tb testing.TB, n int) func() string {
			return newGRPC(tb, "weighted_round_robin", `{"blackoutPeriod": "0s", "weightUpdatePeriod": "0.1s"}`, n)
		}},
		subject{"go-kit/round_robin", func(_ testing.TB, n int) func() string { return newGoKit(gokit.NewRoundRobin, n) }},
		subject{"go-kit/random behind a mutex", func(_ testing.TB, n int) func() string {
			return newGoKit(func(s sd.Endpointer) gokit.Balancer { return &lockedBalancer{balancer: gokit.NewRandom(s, 1)} }, n)
		}},
		subject{"kratos/random", func(_ testing.TB, n int) func() string { return newKratos(kratosrandom.New(), n) }},
		subject{"kratos/p2c", func(_ testing.TB, n int) func() string { return newKratos(kratosp2c.New(), n) }},
		subject{"kratos/wrr", func(_ testing.TB, n int) func() string { return newKratos(kratoswrr.New(), n) }},
	)
}

func address(i int) string { return fmt.Sprintf("10.0.%d.%d:8080", i/250, i%250) }
func weight(i int) int     { return 10 * (1 + i%10) }

type instances []registry.Instance

func (s instances) Discover(context.Context, string) ([]registry.Instance, error) { return s, nil }

func newMuster(tb testing.TB, strategy string, n int, weight func(i int) int) func() string {
	var list instances
	for i := range n {
		list = append(list, registry.Instance{Service: "payments", ID: address(i), Weight: weight(i)})
	}
	b, err := lb.New(strategy, list)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = b.Close() })
	service, ctx := b.Service("payments"), context.Background()
	return func() string {
		call, err := service.Acquire(ctx, lb.Query{})
		if err != nil {
			tb.Error(err)
			return ""
		}
		call.Done(lb.Outcome{})
		return call.Instance().ID
	}
}

// newCounter returns the minimum for round robin: a shared counter and a division.
func newCounter(_ testing.TB, n int) func() string {
	var list []string
	for i := range n {
		list = append(list, address(i))
	}
	var next atomic.Uint64
	return func() string { return list[next.Add(1)%uint64(n)] }
}

// newTwoChoices returns the minimum for p2c: two random numbers and the comparison of two counters, one of which changes
// twice.
func newTwoChoices(_ testing.TB, n int) func() string {
	type instance struct {
		inFlight atomic.Int64
		address  string
		_        [40]byte // cache-line padding
	}
	list := make([]instance, n)
	for i := range list {
		list[i].address = address(i)
	}
	return func() string {
		chosen, other := &list[rand.IntN(n)], &list[rand.IntN(n)]
		if other.inFlight.Load() < chosen.inFlight.Load() {
			chosen = other
		}
		chosen.inFlight.Add(1)
		chosen.inFlight.Add(-1)
		return chosen.address
	}
}

func newGoKit(balancer func(sd.Endpointer) gokit.Balancer, n int) func() string {
	var list sd.FixedEndpointer
	for i := range n {
		var address any = address(i)
		list = append(list, func(context.Context, any) (any, error) { return address, nil })
	}
	b := balancer(list)
	return func() string { return call(b.Endpoint()) }
}

// lockedBalancer adds a mutex to the random balancer of go-kit, which is not safe for concurrent use.
type lockedBalancer struct {
	mu       sync.Mutex
	balancer gokit.Balancer
}

func (b *lockedBalancer) Endpoint() (endpoint.Endpoint, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.balancer.Endpoint()
}

// call returns the address of an endpoint, which go-kit tells only through a call.
func call(e endpoint.Endpoint, err error) string {
	if err != nil {
		return ""
	}
	address, _ := e(context.Background(), nil)
	return address.(string)
}

func newKratos(s selector.Selector, n int) func() string {
	var nodes []selector.Node
	for i := range n {
		nodes = append(nodes, selector.NewNode("http", address(i), &kratosregistry.ServiceInstance{
			ID: address(i), Name: "payments", Metadata: map[string]string{"weight": strconv.Itoa(weight(i))},
		}))
	}
	s.Apply(nodes)
	ctx := context.Background()
	return func() string {
		node, done, err := s.Select(ctx)
		if err != nil {
			return ""
		}
		done(ctx, selector.DoneInfo{})
		return node.Address()
	}
}
