package grpcresolver

import (
	"context"
	"fmt"
	"net/url"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/attributes"
	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/balancer/leastrequest"
	"google.golang.org/grpc/balancer/roundrobin"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/serviceconfig"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/lb/roster"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/sourcetest"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// fakeClientConn is a gRPC client without a network. Its connections are ready immediately.
type fakeClientConn struct {
	balancer.ClientConn // no other methods are called

	mu      sync.Mutex
	picker  balancer.Picker
	pickers int // so far
	last    *fakeSubConn
}

func (c *fakeClientConn) UpdateState(s balancer.State) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.picker = s.Picker
	c.pickers++
}

func (c *fakeClientConn) ResolveNow(resolver.ResolveNowOptions) {}

func (c *fakeClientConn) NewSubConn(_ []resolver.Address, o balancer.NewSubConnOptions) (balancer.SubConn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last = &fakeSubConn{listener: o.StateListener}
	return c.last, nil
}

// conns returns the number of connections in the current picker of this package.
func (c *fakeClientConn) conns() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	if p, ok := unwrap(c.picker).(*picker); ok {
		return p.ready()
	}
	return 0
}

// ready returns the number of instances that get calls without waiting for a connection.
func (p *picker) ready() int { return len(p.service.Endpoints()) - len(p.connecting.ids) }

type fakeSubConn struct {
	balancer.SubConn // no other methods are called
	listener         func(balancer.SubConnState)
}

func (c *fakeSubConn) Connect() {
	go func() {
		c.listener(balancer.SubConnState{ConnectivityState: connectivity.Connecting})
		c.listener(balancer.SubConnState{ConnectivityState: connectivity.Ready})
	}()
}

func (c *fakeSubConn) Shutdown() {}

func (c *fakeSubConn) RegisterHealthListener(f func(balancer.SubConnState)) {
	go f(balancer.SubConnState{ConnectivityState: connectivity.Ready})
}

// startBalancer returns a balancer that has got its instances from the resolver.
func startBalancer(
	tb testing.TB, instances int, policy balancer.Builder, strategy string, config serviceconfig.LoadBalancingConfig,
) (*fakeClientConn, balancer.Balancer) {
	tb.Helper()
	var list []*registry.Instance
	for n := range instances {
		list = append(list, &registry.Instance{
			Service: "payments", ID: fmt.Sprint(n), Address: "10.0.0.1", Port: 1 + n, Status: registry.Healthy,
		})
	}
	cc := &fakeClientConn{}
	b := policy.Build(cc, balancer.BuildOptions{Target: resolver.Target{URL: url.URL{Scheme: Scheme}}})
	r := &serviceResolver{service: "payments"}
	r.builder = &builder{source: sourcetest.Empty(), options: &options{strategy: strategy}}
	state := &resolverState{resolver: r, endpoints: new(endpointChooser).choose(roster.ListOf(list), mutualTLS{})}
	err := b.UpdateClientConnState(balancer.ClientConnState{
		BalancerConfig: config,
		ResolverState:  resolver.State{Endpoints: state.endpoints.list, Attributes: attributes.New(stateKey{}, state)},
	})
	if err != nil {
		tb.Fatal(err)
	}
	return cc, b
}

// newReadyPicker returns the picker of a balancer when all instances are connected.
func newReadyPicker(
	tb testing.TB, instances int, policy balancer.Builder, strategy string, config serviceconfig.LoadBalancingConfig,
) (p balancer.Picker) {
	tb.Helper()
	cc, b := startBalancer(tb, instances, policy, strategy, config)
	tb.Cleanup(b.Close)
	testutil.Eventually(tb, 20*time.Second, func() error {
		cc.mu.Lock()
		p = cc.picker
		cc.mu.Unlock()
		if own, ok := unwrap(p).(*picker); ok && own.ready() == instances {
			return nil
		}
		used := map[balancer.SubConn]bool{} // for the balancers of gRPC
		for range 20 * instances {
			if r, err := p.Pick(balancer.PickInfo{Ctx: tb.Context()}); err == nil {
				used[r.SubConn] = true
				if r.Done != nil {
					r.Done(balancer.DoneInfo{BytesSent: true})
				}
			}
		}
		if len(used) < instances {
			return fmt.Errorf("%d of %d instances are connected", len(used), instances)
		}
		return nil
	})
	return p
}

// TestNewConnectionsShareAPicker: otherwise 1,000 new connections would create 1,000 pickers.
func TestNewConnectionsShareAPicker(t *testing.T) {
	for _, c := range []struct{ instances, atOnce, pickers int }{
		{1, 1, 3}, {smallService, smallService, smallService + 2}, {1000, 500, 40},
	} {
		synctest.Test(t, func(t *testing.T) {
			cc, b := startBalancer(t, c.instances, balancerBuilder{}, "adaptive", nil)
			defer b.Close()
			synctest.Wait()
			if n := cc.conns(); n < c.atOnce {
				t.Errorf("%d of %d connections are used immediately, want %d", n, c.instances, c.atOnce)
			}
			synctest.Sleep(batchDelay)
			if n := cc.conns(); n != c.instances {
				t.Errorf("%d of %d connections are used after the delay", n, c.instances)
			}
			if cc.pickers > c.pickers {
				t.Errorf("%d connections created %d pickers, want at most %d", c.instances, cc.pickers, c.pickers)
			}
			if c.instances == 1000 { // A lost connection must not wait.
				cc.last.listener(balancer.SubConnState{ConnectivityState: connectivity.Idle})
				if n := cc.conns(); n != 999 {
					t.Errorf("%d connections are used after one was lost", n)
				}
			}
		})
	}
}

func TestStreamMethods(t *testing.T) {
	for method, want := range map[string]bool{
		"/grpc.health.v1.Health/Watch": true,
		"/grpc.health.v1.Health/Check": false,
		"/grpc.health.v1.Health":       false,
		"/unknown.Service/Method":      false,
		"":                             false,
	} {
		if new(callOptions).isStream(method) != want {
			t.Errorf("%q: got %v", method, !want)
		}
	}
}

func TestDoneCountsOnce(t *testing.T) {
	p := unwrap(newReadyPicker(t, 2, balancerBuilder{}, "least-connections", nil)).(*picker)
	r, err := p.Pick(balancer.PickInfo{Ctx: t.Context()})
	if err != nil {
		t.Fatal(err)
	}
	r.Done(balancer.DoneInfo{BytesSent: true})
	r.Done(balancer.DoneInfo{BytesSent: true})
	for _, e := range p.service.Endpoints() {
		if e.InFlight != 0 {
			t.Errorf("%s has %d calls in flight, want 0", e.ID, e.InFlight)
		}
	}
}

// BenchmarkPick compares a pick and its end with the balancers of gRPC.
func BenchmarkPick(b *testing.B) {
	type subject struct {
		policy   balancer.Builder
		strategy string
		config   serviceconfig.LoadBalancingConfig
	}
	subjects := map[string]subject{
		"grpc/round_robin":   {balancer.Get(roundrobin.Name), "", nil},
		"grpc/least_request": {balancer.Get(leastrequest.Name), "", &leastrequest.LBConfig{ChoiceCount: 2}},
	}
	for _, strategy := range lb.Strategies() {
		subjects["muster/"+strategy] = subject{balancerBuilder{}, strategy, nil}
	}
	info := balancer.PickInfo{Ctx: context.Background()}
	for name, s := range subjects {
		for _, instances := range []int{10, 100} {
			b.Run(fmt.Sprintf("%s/%d", name, instances), func(b *testing.B) {
				p := newReadyPicker(b, instances, s.policy, s.strategy, s.config)
				b.ReportAllocs()
				for b.Loop() {
					r, err := p.Pick(info)
					if err != nil {
						b.Fatal(err)
					}
					if r.Done != nil {
						r.Done(balancer.DoneInfo{BytesSent: true})
					}
				}
			})
		}
	}
}

// BenchmarkConnect measures the time until calls use all instances of a new client.
func BenchmarkConnect(b *testing.B) {
	for _, instances := range []int{10, 100, 1000} {
		b.Run(fmt.Sprint(instances), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				cc, balancer := startBalancer(b, instances, balancerBuilder{}, "adaptive", nil)
				for cc.conns() < instances {
					time.Sleep(time.Millisecond)
				}
				balancer.Close()
			}
		})
	}
}

func unwrap(p balancer.Picker) balancer.Picker {
	if outer, ok := p.(*reportingPicker); ok {
		return outer.Picker
	}
	return p
}

func TestResultOfStatus(t *testing.T) {
	for code, want := range map[codes.Code]lb.Result{
		codes.Canceled: lb.Abandoned, codes.ResourceExhausted: lb.Rejected,
		codes.Unavailable: lb.Failure, codes.DeadlineExceeded: lb.ServerError, codes.Internal: lb.ServerError,
		codes.Unknown: lb.ServerError, codes.DataLoss: lb.ServerError, codes.Unimplemented: lb.ServerError,
		codes.NotFound: lb.ClientError, codes.InvalidArgument: lb.ClientError, codes.AlreadyExists: lb.ClientError,
		codes.PermissionDenied: lb.ClientError, codes.Unauthenticated: lb.ClientError, codes.Aborted: lb.ClientError,
		codes.FailedPrecondition: lb.ClientError, codes.OutOfRange: lb.ClientError,
	} {
		info := balancer.DoneInfo{Err: status.Error(code, "test"), BytesSent: true, BytesReceived: true}
		if got := judge(&info, time.Now(), time.Time{}, false).ForBalancer().Result; got != want {
			t.Errorf("%v: result %d, want %d", code, got, want)
		}
	}
	late := balancer.DoneInfo{Err: status.Error(codes.DeadlineExceeded, "test"), BytesSent: true}
	for want, deadline := range map[lb.Result]time.Time{
		lb.DeadlineExceeded: time.Now(), lb.ServerError: time.Now().Add(time.Hour),
	} {
		if got := judge(&late, time.Now(), deadline, false).ForBalancer().Result; got != want {
			t.Errorf("DeadlineExceeded %v before the deadline: result %d, want %d", time.Until(deadline), got, want)
		}
	}
	unavailable, pushback := status.Error(codes.Unavailable, "test"), metadata.Pairs("grpc-retry-pushback-ms", "500")
	for name, c := range map[string]struct {
		info balancer.DoneInfo
		want lb.Result
	}{
		"success":        {balancer.DoneInfo{BytesSent: true}, lb.Success},
		"not sent":       {balancer.DoneInfo{}, lb.Neutral},
		"no credentials": {balancer.DoneInfo{Err: unavailable}, lb.Neutral},
		"request too large": {
			balancer.DoneInfo{Err: status.Error(codes.ResourceExhausted, "test"), BytesSent: true}, lb.Neutral,
		},
		"broken connection": {balancer.DoneInfo{Err: unavailable, BytesSent: true}, lb.Failure},
		"pushback":          {balancer.DoneInfo{Err: unavailable, BytesSent: true, Trailer: pushback}, lb.Rejected},
	} {
		if got := judge(&c.info, time.Now(), time.Time{}, false).ForBalancer().Result; got != c.want {
			t.Errorf("%s: result %d, want %d", name, got, c.want)
		}
	}
}
