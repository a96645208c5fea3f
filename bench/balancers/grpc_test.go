package balancers

import (
	"encoding/json"
	"sync"
	"testing"
	"time"

	orca "github.com/cncf/xds/go/xds/data/orca/v3"
	"google.golang.org/grpc/balancer"
	_ "google.golang.org/grpc/balancer/leastrequest"
	_ "google.golang.org/grpc/balancer/roundrobin"
	_ "google.golang.org/grpc/balancer/weightedroundrobin"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/experimental/stats"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/serviceconfig"
)

// clientConn is a gRPC client without a network. Its connections are ready immediately.
type clientConn struct {
	balancer.ClientConn

	mu     sync.Mutex
	picker balancer.Picker
	ready  map[string]bool
	wg     sync.WaitGroup
}

func (c *clientConn) NewSubConn(addrs []resolver.Address, opts balancer.NewSubConnOptions) (balancer.SubConn, error) {
	return &subConn{client: c, address: addrs[0].Addr, listener: opts.StateListener}, nil
}

func (c *clientConn) UpdateState(s balancer.State) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.picker = s.Picker
}

func (c *clientConn) ResolveNow(resolver.ResolveNowOptions) {}

func (c *clientConn) Target() string { return "payments" }

func (c *clientConn) MetricsRecorder() stats.MetricsRecorder { return noMetrics{} }

type noMetrics struct {
	stats.UnimplementedMetricsRecorder
}

type subConn struct {
	balancer.SubConn

	client   *clientConn
	address  string
	listener func(balancer.SubConnState)
}

func (c *subConn) Connect() {
	c.client.wg.Go(func() {
		c.listener(balancer.SubConnState{ConnectivityState: connectivity.Connecting})
		c.listener(balancer.SubConnState{ConnectivityState: connectivity.Ready})
	})
}

func (c *subConn) RegisterHealthListener(listener func(balancer.SubConnState)) {
	c.client.wg.Go(func() { listener(balancer.SubConnState{ConnectivityState: connectivity.Ready}) })
}

func (c *subConn) UpdateAddresses([]resolver.Address) {}
func (c *subConn) Shutdown()                          {}

func (c *subConn) GetOrBuildProducer(balancer.ProducerBuilder) (balancer.Producer, func()) {
	return nil, func() {}
}

// newGRPC returns a balancer of grpc-go that uses all instances.
func newGRPC(tb testing.TB, name, config string, n int) func() string {
	builder := balancer.Get(name)
	var parsed serviceconfig.LoadBalancingConfig
	if parser, ok := builder.(balancer.ConfigParser); ok {
		var err error
		if parsed, err = parser.ParseConfig(json.RawMessage(config)); err != nil {
			tb.Fatal(err)
		}
	}
	c := &clientConn{}
	b := builder.Build(c, balancer.BuildOptions{})
	tb.Cleanup(b.Close)
	var endpoints []resolver.Endpoint
	weights := map[string]int{}
	for i := range n {
		endpoints = append(endpoints, resolver.Endpoint{Addresses: []resolver.Address{{Addr: address(i)}}})
		weights[address(i)] = weight(i)
	}
	err := b.UpdateClientConnState(balancer.ClientConnState{
		ResolverState: resolver.State{Endpoints: endpoints}, BalancerConfig: parsed,
	})
	if err != nil {
		tb.Fatal(err)
	}
	b.ExitIdle()
	c.wg.Wait()
	reportLoad(c, weights)
	c.mu.Lock()
	defer c.mu.Unlock()
	picker := c.picker
	return func() string {
		result, err := picker.Pick(balancer.PickInfo{})
		if err != nil {
			return ""
		}
		if result.Done != nil {
			result.Done(balancer.DoneInfo{})
		}
		return result.SubConn.(*subConn).address
	}
}

// reportLoad reports a load for each instance that results in its weight, and waits until the weights are used.
func reportLoad(c *clientConn, weights map[string]int) {
	c.mu.Lock()
	picker := c.picker
	c.mu.Unlock()
	for range 3 * len(weights) {
		result, err := picker.Pick(balancer.PickInfo{})
		if err != nil || result.Done == nil {
			return
		}
		address := result.SubConn.(*subConn).address
		result.Done(balancer.DoneInfo{ServerLoad: &orca.OrcaLoadReport{
			RpsFractional: float64(weights[address]), ApplicationUtilization: 0.5,
		}})
	}
	time.Sleep(250 * time.Millisecond)
}
