package grpcresolver

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/attributes"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/serviceconfig"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/internal/client/deadpeer"
	"github.com/musterhq/muster/internal/client/mesh/hostname"
	"github.com/musterhq/muster/internal/client/retry"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/lb/expired"
	"github.com/musterhq/muster/internal/lb/roster"
	"github.com/musterhq/muster/internal/lb/traffic"
	"github.com/musterhq/muster/internal/registry/eligible"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// Scheme is the URI scheme of the targets that this resolver handles, as in muster:///payments.
const Scheme = "muster"

// balancerConfig selects the balancer in a service config.
const balancerConfig = `[{"` + balancerName + `":{}}]`

// Option configures the resolver and its balancer.
type Option func(*options)

type options struct {
	strategy      string
	serviceConfig string
	balancing     []lb.Option
	counter       *traffic.Counter // nil unless the source reports calls
}

// newBalancer returns a balancer with the same defaults as that of package mesh. onChange can
// be nil.
func (o *options) newBalancer(onChange func(lb.Event)) (*lb.Balancer, error) {
	opts := []lb.Option{lb.WithBreaker(breaker.DefaultConfig()), lb.WithOnChange(onChange)}
	// Only the default strategy avoids an instance that responds with errors.
	if o.strategy != lb.Strategies()[0] {
		opts = append(opts, lb.WithEjection(lb.Ejection{}))
	}
	return lb.New(o.strategy, nil, append(opts, o.balancing...)...)
}

// WithStrategy sets the load balancing strategy, which must be one of [lb.Strategies]. The default
// is "adaptive". If nearly all calls are streams, use "least-connections" instead, because the
// latency of streams is not measured.
func WithStrategy(name string) Option { return func(o *options) { o.strategy = name } }

// WithServiceConfig sets the gRPC service config in JSON form. The config must not contain
// loadBalancingConfig. Use this option instead of
// [google.golang.org/grpc.WithDefaultServiceConfig], which gRPC ignores with this resolver.
//
// If the config sets a timeout or a retryPolicy for a method, neither the timeouts nor the retries
// of the service's policy apply to that method.
func WithServiceConfig(json string) Option { return func(o *options) { o.serviceConfig = json } }

// WithBalancer passes options to [lb.New], for example to configure filters or zones. By default,
// each instance has a circuit breaker configured with [breaker.DefaultConfig].
func WithBalancer(opts ...lb.Option) Option {
	return func(o *options) { o.balancing = append(o.balancing, opts...) }
}

// DialOptions returns the options to pass to [grpc.NewClient]: the resolver from [New], both
// interceptors, and keepalive settings. Credentials are not included. DialOptions returns the same
// errors as New.
//
// Calls to services carry the trace in their context, and are recorded using otelgrpc and the
// global OpenTelemetry providers. If the client has its own stats handler from otelgrpc, only that
// handler records them.
//
// For a target with the scheme "muster", set the service config with [WithServiceConfig]. Other
// targets use only the keepalive settings and a default service config. To replace that config,
// pass [grpc.WithDefaultServiceConfig] after these options.
//
// On Linux, the keepalive settings close a connection if sent data goes unacknowledged for 15
// seconds. Pings are sent only every 5 minutes, because by default gRPC servers disconnect clients
// that ping more often. Append [grpc.WithKeepaliveParams] to override these settings.
func DialOptions(source lb.Source, opts ...Option) ([]grpc.DialOption, error) {
	r, err := New(source, opts...)
	if err != nil {
		return nil, err
	}
	b := r.(*builder)
	b.balancerIsDefault = true
	return []grpc.DialOption{
		grpc.WithResolvers(b),
		// The default config selects the balancer even with grpc.WithDisableServiceConfig.
		grpc.WithDefaultServiceConfig(`{"loadBalancingConfig":` + balancerConfig + `}`),
		grpc.WithChainUnaryInterceptor(b.interceptUnary),
		grpc.WithChainStreamInterceptor(StreamInterceptor),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 5 * time.Minute, Timeout: 15 * time.Second}),
	}, nil
}

// New returns a resolver builder for use with [google.golang.org/grpc.WithResolvers]. If an option
// is invalid, the error matches [lb.ErrInvalid]. Do not close source while any gRPC connection is
// still using the resolver.
//
// Connections to instances ignore HTTPS_PROXY. Traces, and the timeouts and retries of the
// service's policy, need [UnaryInterceptor] and [StreamInterceptor].
//
// The resolver relies on a gRPC service config, so all calls fail if
// [grpc.WithDisableServiceConfig] is set. If you need that option, use [DialOptions] instead.
func New(source lb.Source, opts ...Option) (resolver.Builder, error) {
	o := &options{strategy: lb.Strategies()[0]}
	o.counter = traffic.CounterOf(source)
	for _, opt := range opts {
		opt(o)
	}
	b, err := o.newBalancer(nil) // only to check the options, and for the filter
	if err != nil {
		return nil, err
	}
	_ = b.Close()
	config := map[string]any{}
	if o.serviceConfig != "" {
		if err := json.Unmarshal([]byte(o.serviceConfig), &config); err != nil {
			return nil, fmt.Errorf("%w: WithServiceConfig: %w", lb.ErrInvalid, err)
		}
	}
	if config == nil {
		return nil, fmt.Errorf("%w: WithServiceConfig: config must be a JSON object, not null", lb.ErrInvalid)
	}
	for field := range config {
		if strings.EqualFold(field, "loadBalancingConfig") || strings.EqualFold(field, "loadBalancingPolicy") {
			return nil, fmt.Errorf("%w: WithServiceConfig: %s is not allowed; use WithStrategy", lb.ErrInvalid, field)
		}
	}
	config["loadBalancingConfig"] = json.RawMessage(balancerConfig)
	text, err := json.Marshal(config)
	if err != nil {
		return nil, err
	}
	return &builder{source: source, options: o, filter: b.Filter(), serviceConfig: string(text)}, nil
}

type builder struct {
	source            lb.Source
	options           *options
	filter            *registry.Filter // can be nil
	serviceConfig     string
	balancerIsDefault bool // whether gRPC's default service config selects the balancer

	policies sync.Map // canonical target to its *registry.Policy, which can be nil; only while known
}

func (b *builder) Scheme() string { return Scheme }

// Build starts to watch the service.
func (b *builder) Build(
	target resolver.Target, cc resolver.ClientConn, o resolver.BuildOptions,
) (resolver.Resolver, error) {
	if o.DisableServiceConfig && !b.balancerIsDefault { // gRPC would send all calls to one instance.
		return nil, errors.New("grpc.WithDisableServiceConfig disables the muster balancer; " +
			"remove the option or use grpcresolver.DialOptions")
	}
	tag, service := parseEndpoint(target.Endpoint())
	if target.URL.Host != "" || target.URL.RawQuery != "" || !registry.ValidName(service) {
		return nil, fmt.Errorf("invalid target %q: must have the form %s:///SERVICE, with no host or query",
			target.URL.String(), Scheme)
	}
	config := cc.ParseServiceConfig(b.serviceConfig)
	if config.Err != nil {
		return nil, config.Err
	}
	r := &serviceResolver{builder: b, target: target.String(), service: service, tag: tag, cc: cc, config: config}
	r.isInsecure = isInsecure(o)
	r.tracer = newClientTracer(service)
	r.budget = retry.NewBudget(0, 0)
	r.watchdog = deadpeer.New(b.source.Logger())
	r.keeper = expired.Keeper{Service: service, Filter: b.filter, Logger: b.source.Logger()}
	r.stop = concurrent.Start(context.Background(), r.run, r.followIdentity)
	return r, nil
}

// parseEndpoint returns the service that a target names, and the tag if it has the form
// TAG.NAME.service.muster. Unlike a host in a URL, any other name is a service too.
func parseEndpoint(endpoint string) (tag, service string) {
	host := withoutPort(endpoint)
	tag, service = hostname.Split(host)
	return tag, registry.FoldName(cmp.Or(service, host))
}

// withoutPort removes the port from a target such as payments:8080, because the registry knows the
// ports.
func withoutPort(endpoint string) string {
	service, port, found := strings.CutLast(endpoint, ":")
	if _, err := strconv.ParseUint(port, 10, 16); !found || err != nil {
		return endpoint // Names of services can contain colons.
	}
	return service
}

// serviceResolver watches one service for one gRPC client.
type serviceResolver struct {
	*builder
	target  string // in its canonical form
	service string
	tag     string // in the target; can be empty
	cc      resolver.ClientConn
	config  *serviceconfig.ParseResult
	tracer  *clientTracer
	budget  *retry.Budget
	stop    func()

	isInsecure bool // whether the application adds no TLS of its own

	watchdog *deadpeer.Watchdog
	failures connectionFailures

	mu        sync.Mutex       // held during an update
	instances roster.List      // as the source has reported them
	policy    *registry.Policy // can be nil

	// The steps from the instances to the endpoints.
	keeper        expired.Keeper
	callable      roster.Callable
	discoverable  roster.Subset
	validVersions roster.Subset
	chooser       endpointChooser
}

func (r *serviceResolver) Close() {
	r.stop()
	r.policies.Delete(r.target)
}

// ResolveNow does nothing, because the resolver watches the service.
func (r *serviceResolver) ResolveNow(resolver.ResolveNowOptions) {}

// restartDelay is the pause before a watch is restarted.
const restartDelay = time.Second

func (r *serviceResolver) run(ctx context.Context) {
	known := false
	for ctx.Err() == nil {
		for snapshot, err := range roster.Watch(ctx, r.source, r.service) {
			switch {
			case err == nil:
				r.awaitFirstCertificate(ctx, snapshot.Instances)
				r.mu.Lock()
				r.instances = snapshot.Instances
				r.policy = snapshot.Policy
				r.policies.Store(r.target, r.policy)
				r.failures.forgetOthers(snapshot.Instances)
				known = true
				r.mu.Unlock()
				r.update()
			case !known && ctx.Err() == nil: // Later, the last instances stay in use.
				r.cc.ReportError(fmt.Errorf("failed to resolve service %q: %w", r.service, err))
			}
		}
		concurrent.Sleep(ctx, restartDelay)
	}
}

// setUnreachable records which instances can't be reached, and drops those of them whose lease has
// expired. The balancer calls it.
func (r *serviceResolver) setUnreachable(instances []*registry.Instance) {
	r.failures.set(instances)
	if len(instances) > 0 {
		r.source.Revalidate(r.service)
	}
	if slices.ContainsFunc(instances, func(i *registry.Instance) bool { return i.Expired }) {
		go r.update() // The update needs the lock of the balancer, which the caller holds.
	}
}

// healthy returns the instances that can be called, or why there are none.
// The caller must hold r.mu.
func (r *serviceResolver) healthy() (roster.List, error) {
	all := r.callable.Update(r.policy, r.keeper.Apply(r.instances, r.failures.within))
	healthy := r.discoverable.Of(all, (*registry.Instance).Discoverable)
	switch {
	case len(all) == 0:
		return nil, fmt.Errorf("%w: %q", registry.ErrServiceNotFound, r.service)
	case len(healthy) == 0:
		return nil, registry.NoHealthyInstances(r.service, len(all), all[0])
	}
	// The balancer sees only the instances with a ready connection, so it can't apply this rule.
	if eligible.SkipsInvalidVersions(r.policy, healthy, func(i *registry.Instance) *registry.Instance { return i }) {
		// The same versions are valid under all policies that skip any.
		isValid := func(i *registry.Instance) bool { return eligible.VersionProblem(r.policy, i) == nil }
		healthy = r.validVersions.Of(healthy, isValid)
	}
	return r.connectable(healthy)
}

// resolverState is an attribute of gRPC's resolver state, for the balancer. That does not use the
// endpoints of gRPC's state, because with HTTPS_PROXY, gRPC has replaced them with the proxy.
type resolverState struct {
	resolver  *serviceResolver
	endpoints endpoints
	policy    *registry.Policy
	emptyErr  error // why there are no instances
}

type stateKey struct{}

// update passes the instances to gRPC. When it returns, the balancer uses them. UpdateState returns
// an error only if the balancer rejects the instances, and then calls fail with that error, too.
func (r *serviceResolver) update() {
	r.mu.Lock()
	defer r.mu.Unlock()
	instances, emptyErr := r.healthy()
	state := &resolverState{r, r.chooser.choose(instances, r.mutualTLS()), r.policy, emptyErr}
	_ = r.cc.UpdateState(resolver.State{
		Endpoints: state.endpoints.list, ServiceConfig: r.config, Attributes: attributes.New(stateKey{}, state),
	})
}
