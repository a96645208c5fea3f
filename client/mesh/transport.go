package mesh

import (
	"errors"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/client/traffic"
	"github.com/musterhq/muster/internal/escape"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/mtls"
	"github.com/musterhq/muster/registry"
)

// The errors of this package. Calls also return the errors of packages lb and registry.
var (
	// ErrClosed means that the transport is closed.
	ErrClosed = errors.New("mesh: transport is closed")

	// ErrInvalid means that an option of [New] is invalid.
	ErrInvalid = errors.New("invalid mesh option")
)

// TryError is the error of a call that failed at an instance.
// It describes the last try that was sent, if any was.
type TryError struct {
	Service  string
	Instance string // ID
	Address  string // host:port
	Tries    int    // of the whole call
	Err      error
}

func (e *TryError) Error() string {
	tries := "1 try"
	if e.Tries > 1 {
		tries = fmt.Sprintf("%d tries", e.Tries)
	}
	text := fmt.Sprintf("mesh: service %s, instance %s at %s, after %s: %v",
		e.Service, e.Instance, e.Address, tries, e.Err)
	return escape.Line(text)
}

// Unwrap returns the error of the last try.
func (e *TryError) Unwrap() error { return e.Err }

// Timeout reports whether the last try timed out. [url.Error] uses it.
func (e *TryError) Timeout() bool {
	t, ok := errors.AsType[interface {
		error
		Timeout() bool
	}](e.Err)
	return ok && t.Timeout()
}

// Transport is an [http.RoundTripper] that calls services by the host of a URL; see [WithServices].
// Its methods are safe for concurrent use.
type Transport struct {
	options   options
	source    lb.Source
	balancer  *lb.Balancer
	pools     *pools
	direct    *http.Transport // for hosts that are not services
	telemetry *telemetry
	counter   *traffic.Counter // nil unless the source reports calls

	services sync.Map // name to *service, for the services that are in use
	closed   atomic.Bool
}

// service holds what all calls to a service share.
type service struct {
	name     string
	balancer *lb.Service
	budget   *retryBudget
}

// NewTransport is like [New], but panics if an option is invalid.
func NewTransport(source lb.Source, opts ...Option) *Transport {
	t, err := New(source, opts...)
	if err != nil {
		panic(err)
	}
	return t
}

// New returns a transport for the services of a source, which is usually a client.Client. The
// transport starts to watch a service when the service is first called.
func New(source lb.Source, opts ...Option) (*Transport, error) {
	o := newOptions(opts)
	if err := o.validate(); err != nil {
		return nil, err
	}
	t := &Transport{options: o, source: source, direct: o.base}
	if o.tls != nil {
		t.direct = o.base.Clone()
		t.direct.TLSClientConfig = o.tls.Clone()
		detach(t.direct)
	}
	t.pools = &pools{
		base:     t.direct.Clone(),
		identity: mtls.IdentityOf(source),
		services: map[string]map[endpoint]*pool{},
	}
	t.pools.cache, _ = source.(lb.Cache)
	t.counter = traffic.CounterOf(source)
	var err error
	if t.telemetry, err = newTelemetry(&o, t.pools.identity, t.calledServices); err != nil {
		return nil, err
	}
	balancing := []lb.Option{lb.WithBreaker(breaker.DefaultConfig()), lb.WithOnChange(t.telemetry.balancerChanged)}
	// The others do not avoid an instance that responds with errors, however many.
	if o.strategy != lb.Strategies()[0] {
		balancing = append(balancing, lb.WithEjection(lb.Ejection{}))
	}
	balancing = append(balancing, o.balancing...)
	t.balancer, err = lb.New(o.strategy, source, append(balancing, lb.WithOnInstances(t.instancesChanged))...)
	if err != nil {
		t.telemetry.close()
		return nil, fmt.Errorf("mesh: %w", err)
	}
	return t, nil
}

// RoundTrip makes a call. It returns a [*TryError] if an instance was called. Otherwise nothing was
// sent, and the error is [ErrClosed], [ErrRefused], or one of packages lb and registry. A response
// with an error status is not an error. If the cache of the source may be outdated, the error also
// says why; see [lb.AddCacheError].
//
// RoundTrip returns when the context of the request ends, even while the request body is being
// read: it closes the body then, as documented for [http.Request]. Over HTTP/1, this works only if
// Close unblocks a pending Read of the body.
func (t *Transport) RoundTrip(req *http.Request) (*http.Response, error) {
	if t.closed.Load() {
		if req.Body != nil {
			_ = req.Body.Close()
		}
		return nil, ErrClosed
	}
	if req.URL == nil {
		return t.direct.RoundTrip(req) // returns the appropriate error
	}
	name, ok := t.options.serviceOf(req.URL)
	if !ok {
		return t.callHost(req)
	}
	name = registry.FoldName(name)
	c := newCall(t, t.service(name), req)
	defer c.body.close()
	response, err := c.run()
	if c.tries == 0 { // Otherwise the tries have spans.
		_, span := t.telemetry.startSpan(req.Context(), req, name)
		endSpan(span, nil, err)
	}
	return response, err
}

// callHost passes a request for a host that is no service to the base transport.
// It adds only a span, which ends with the response headers.
func (t *Transport) callHost(req *http.Request) (*http.Response, error) {
	if !isHTTP(req.URL) {
		return t.options.base.RoundTrip(req) // A copy does not have the schemes of RegisterProtocol.
	}
	ctx, span := t.telemetry.startSpan(req.Context(), req, req.URL.Hostname())
	traced := req.WithContext(ctx)
	t.telemetry.addTraceHeaders(traced)
	response, err := t.direct.RoundTrip(traced)
	endSpan(span, response, err)
	if err == nil {
		response.Request = req
	}
	return response, err
}

// CloseIdleConnections closes the connections that no call uses.
func (t *Transport) CloseIdleConnections() {
	t.pools.closeIdle()
	t.direct.CloseIdleConnections()
}

// Close stops watching the services and closes the idle connections. Connections in use are closed
// when their calls end. Later calls fail with [ErrClosed]. Close does not close the source.
func (t *Transport) Close() error {
	t.closed.Store(true)
	err := t.balancer.Close() // This removes all pools.
	t.telemetry.close()
	t.direct.CloseIdleConnections()
	return err
}

func (t *Transport) service(name string) *service {
	if s, ok := t.services.Load(name); ok {
		return s.(*service)
	}
	s := &service{name: name, balancer: t.balancer.Service(name), budget: newRetryBudget(t.options.budget)}
	actual, _ := t.services.LoadOrStore(name, s)
	return actual.(*service)
}

// instancesChanged closes the connections of removed instances, and frees a service that is no
// longer in use.
func (t *Transport) instancesChanged(service string, instances []registry.Instance, inUse bool) {
	t.pools.update(service, instances)
	if !inUse {
		t.services.Delete(service)
	}
}

// calledServices yields the services that are in use.
func (t *Transport) calledServices(yield func(*service) bool) {
	t.services.Range(func(_, s any) bool { return yield(s.(*service)) })
}

type originKey struct{}

// origin tells how a response came about.
type origin struct {
	instance *registry.Instance
	tries    int
}

func originOf(r *http.Response) (o *origin) {
	if r != nil && r.Request != nil {
		o, _ = r.Request.Context().Value(originKey{}).(*origin)
	}
	return o
}

// InstanceOf returns the instance that sent a response. It returns false if the call did not go to
// a service. The tags and metadata of the instance are shared, so do not change them.
func InstanceOf(r *http.Response) (registry.Instance, bool) {
	if o := originOf(r); o != nil {
		return *o.instance, true
	}
	return registry.Instance{}, false
}

// TriesOf returns how many tries the call of a response had, like [TryError.Tries].
// It returns 0 if the call did not go to a service.
func TriesOf(r *http.Response) int {
	if o := originOf(r); o != nil {
		return o.tries
	}
	return 0
}
