package mesh

import (
	"errors"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/internal/escape"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/lb/traffic"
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
	instance := e.Instance
	if e.Address != e.Instance {
		instance += " at " + e.Address
	}
	text := fmt.Sprintf("mesh: service %s, instance %s, after %s: %v", e.Service, instance, tries, e.Err)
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
	instances *instances
	telemetry *telemetry
	counter   *traffic.Counter // nil unless the source reports calls

	services    sync.Map  // name to *service, for the services that are in use
	hedgeGroups sync.Pool // of *hedgeGroup; see [Transport.unusedHedgeGroup]
	closed      atomic.Bool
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
	t := &Transport{options: o, source: source}
	t.instances = &instances{
		base:     o.base.Clone(),
		source:   source,
		identity: source.Identity(),
		services: map[string]map[endpoint]*instance{},
	}
	t.counter = source.CallCounter()
	var err error
	if t.telemetry, err = newTelemetry(&o, t.instances.identity, t.calledServices); err != nil {
		return nil, err
	}
	balancing := []lb.Option{lb.WithBreaker(breaker.DefaultConfig()), lb.WithOnChange(t.telemetry.balancerChanged)}
	// Only the default strategy avoids an instance that responds with errors.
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
		return t.options.base.RoundTrip(req) // returns the appropriate error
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
		endSpan(span, nil, err, errorType(0, err))
	}
	if c.proxied != nil {
		c.proxied.Tries = c.tries
	}
	return response, err
}

// callHost passes a request for a host that is no service to the base transport.
// It adds only a span, which ends with the response headers.
func (t *Transport) callHost(req *http.Request) (*http.Response, error) {
	if !isHTTP(req.URL) {
		return t.options.base.RoundTrip(req)
	}
	ctx, span := t.telemetry.startSpan(req.Context(), req, req.URL.Hostname())
	traced := req.WithContext(ctx)
	t.telemetry.addTraceHeaders(traced)
	response, err := t.options.base.RoundTrip(traced)
	if err != nil {
		endSpan(span, nil, err, errorType(0, err))
		return nil, err
	}
	endSpan(span, response, nil, errorType(response.StatusCode, nil))
	response.Request = req
	return response, nil
}

// CloseIdleConnections closes the connections that no call uses.
func (t *Transport) CloseIdleConnections() {
	t.instances.closeIdle()
	t.options.base.CloseIdleConnections()
}

// Close stops watching the services and closes the idle connections. Connections in use are closed
// when their calls end. Later calls fail with [ErrClosed]. Close does not close the source.
func (t *Transport) Close() error {
	t.closed.Store(true)
	err := t.balancer.Close() // This removes all instances.
	t.telemetry.close()
	t.options.base.CloseIdleConnections()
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
	t.instances.update(service, instances)
	if !inUse {
		t.services.Delete(service)
	}
}

// calledServices yields the services that are in use.
func (t *Transport) calledServices(yield func(*service) bool) {
	t.services.Range(func(_, s any) bool { return yield(s.(*service)) })
}

type instanceKey struct{}

// InstanceOf returns the instance that sent a response. It returns false if the call did not go to
// a service. The tags and metadata of the instance are shared, so do not change them.
func InstanceOf(r *http.Response) (registry.Instance, bool) {
	if r == nil || r.Request == nil {
		return registry.Instance{}, false
	}
	if i, ok := r.Request.Context().Value(instanceKey{}).(*registry.Instance); ok {
		return *i, true
	}
	return registry.Instance{}, false
}
