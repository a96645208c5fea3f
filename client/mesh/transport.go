package mesh

import (
	"errors"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/internal/client/deadpeer"
	"github.com/musterhq/muster/internal/client/retry"
	"github.com/musterhq/muster/internal/escape"
	"github.com/musterhq/muster/internal/lb/roster"
	"github.com/musterhq/muster/internal/lb/traffic"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/mtls"
	"github.com/musterhq/muster/registry"
)

// Errors returned by [New] and by a [Transport]. A call can also fail with an error from package lb
// or registry.
var (
	// ErrClosed is returned by calls made after [Transport.Close].
	ErrClosed = errors.New("mesh: transport is closed")

	// ErrInvalid indicates that an invalid option was passed to [New].
	ErrInvalid = errors.New("invalid mesh option")
)

// TryError is returned when a call fails after trying at least one instance. It describes the last
// try that sent the request to an instance. If no try got that far, the error explains why, for
// example that the connection failed.
type TryError struct {
	Service  string
	Instance string // instance ID
	Address  string // instance address, as host:port
	Tries    int    // total number of tries that the call made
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

// Unwrap returns the underlying error.
func (e *TryError) Unwrap() error { return e.Err }

// Timeout reports whether the try timed out. It is called by [url.Error.Timeout].
func (e *TryError) Timeout() bool {
	t, ok := errors.AsType[interface {
		error
		Timeout() bool
	}](e.Err)
	return ok && t.Timeout()
}

// Transport is an [http.RoundTripper] that routes each request to the service named by the host in
// its URL; see [WithServices]. It is safe for concurrent use.
type Transport struct {
	options   options
	source    lb.Source
	balancer  *lb.Balancer
	instances *instances
	telemetry *recorder
	counter   *traffic.Counter // nil unless the source reports calls

	services    sync.Map  // name to *service, for the services that are in use
	hedgeGroups sync.Pool // of *hedgeGroup; see [Transport.unusedHedgeGroup]
	closed      atomic.Bool
}

// service holds what all calls to a service share.
type service struct {
	name     string
	balancer *lb.Service
	budget   *retry.Budget
}

// NewTransport is like [New], but panics if an option is invalid.
func NewTransport(source lb.Source, opts ...Option) *Transport {
	t, err := New(source, opts...)
	if err != nil {
		panic(err)
	}
	return t
}

// New returns a transport that looks up service instances in the given source, which is usually a
// client.Client. The transport starts watching a service on the first request to that service.
func New(source lb.Source, opts ...Option) (*Transport, error) {
	o := newOptions(opts)
	if err := o.validate(); err != nil {
		return nil, err
	}
	t := &Transport{options: o, source: source}
	t.instances = &instances{
		base:     o.base.Clone(),
		source:   source,
		watchdog: deadpeer.New(source.Logger()),
		identity: mtls.IdentityOf(source),
		services: map[string]map[endpoint]listing{},
	}
	t.counter = traffic.CounterOf(source)
	var err error
	if t.telemetry, err = newRecorder(&o, t.instances.identity, t.calledServices); err != nil {
		return nil, err
	}
	balancing := []lb.Option{lb.WithBreaker(breaker.DefaultConfig()), lb.WithOnChange(t.telemetry.BalancerChanged)}
	// Only the default strategy avoids an instance that responds with errors.
	if o.strategy != lb.Strategies()[0] {
		balancing = append(balancing, lb.WithEjection(lb.Ejection{}))
	}
	if dial, dialTLS := dialFuncs(t.instances.base); dialTLS == nil { // Otherwise the scheme decides how to connect.
		balancing = append(balancing, probeWith(dial))
	}
	balancing = append(balancing, o.balancing...)
	t.balancer, err = lb.New(o.strategy, source, append(balancing, lb.WithOnInstances(t.instancesChanged))...)
	if err != nil {
		t.telemetry.Close()
		return nil, fmt.Errorf("mesh: %w", err)
	}
	t.instances.balancer = t.balancer
	return t, nil
}

// RoundTrip implements [http.RoundTripper]. A response with an error status is not treated as an
// error.
//
// If the call fails after an instance was tried, the error is a [*TryError]. Otherwise nothing was
// sent, and the error is [ErrClosed], [ErrRefused], or an error from package lb or registry. If the
// instance list could not be refreshed, the error also includes the reason; see [lb.AddCacheError].
//
// When the request context is done, RoundTrip closes the request body and returns immediately, even
// if the upload is still in progress. For this to work over HTTP/1, closing the body must unblock
// any pending Read, as documented for [http.Request].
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

// CloseIdleConnections closes all connections that are not currently in use.
func (t *Transport) CloseIdleConnections() {
	t.instances.closeIdle()
	t.options.base.CloseIdleConnections()
}

// Close stops watching services and closes idle connections. Active connections are closed when
// their calls complete. Subsequent calls fail with [ErrClosed]. Close does not close the source.
func (t *Transport) Close() error {
	t.closed.Store(true)
	err := t.balancer.Close() // This removes all instances.
	t.telemetry.Close()
	t.options.base.CloseIdleConnections()
	return err
}

func (t *Transport) service(name string) *service {
	if s, ok := t.services.Load(name); ok {
		return s.(*service)
	}
	budget := retry.NewBudget(t.options.budget.Share, t.options.budget.Floor)
	s := &service{name: name, balancer: t.balancer.Service(name), budget: budget}
	actual, _ := t.services.LoadOrStore(name, s)
	return actual.(*service)
}

// instancesChanged closes the connections of removed instances, and frees a service that is no
// longer in use.
func (t *Transport) instancesChanged(service string, changes []roster.Change, inUse bool) {
	t.instances.update(service, changes)
	if !inUse {
		t.services.Delete(service)
	}
}

// calledServices yields the services that are in use.
func (t *Transport) calledServices(yield func(string, *lb.Service) bool) {
	t.services.Range(func(name, s any) bool { return yield(name.(string), s.(*service).balancer) })
}

type instanceKey struct{}

// InstanceOf returns the instance that sent the response. The second result is false if the request
// was not routed to a service. The instance's tags and metadata are shared and must not be
// modified.
func InstanceOf(r *http.Response) (registry.Instance, bool) {
	if r == nil || r.Request == nil {
		return registry.Instance{}, false
	}
	if i, ok := r.Request.Context().Value(instanceKey{}).(*registry.Instance); ok {
		return *i, true
	}
	return registry.Instance{}, false
}
