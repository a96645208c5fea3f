package lb

import (
	"context"
	"errors"
	"fmt"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/internal/lb/roster"
	"github.com/musterhq/muster/registry"
)

// Option configures a [Balancer].
type Option func(*options)

type options struct {
	zone           string
	filter         string
	compiledFilter *registry.Filter // nil without a filter
	ejection       Ejection
	breaker        *breaker.Config
	classify       func(error) breaker.Outcome
	onChange       []func(Event)
	onInstances    func(string, []roster.Change, bool)
	probe          func(context.Context, *registry.Instance) bool // can be nil
}

// WithZone makes the balancer prefer instances in the given zone. Traffic stays in the preferred
// zone unless that zone has much less capacity than the average zone. In that case, some traffic
// spills over to the other zones. Use [Query.Zone] to override the zone for a single call.
func WithZone(zone string) Option { return func(o *options) { o.zone = zone } }

// WithFilter restricts the balancer to instances that match a filter expression, for example:
//
//	"v2" in tags
//	zone == "eu-1" and metadata.version matches "^2\\."
//
// See [registry.Filter] for the syntax. [Query.Filter] further restricts a single call.
func WithFilter(expression string) Option { return func(o *options) { o.filter = expression } }

// WithEjection enables outlier detection, which temporarily ejects instances that keep failing
// while their peers succeed.
func WithEjection(e Ejection) Option { return func(o *options) { o.ejection = e } }

// WithBreaker gives each instance its own circuit breaker. An instance receives no calls while its
// breaker is open, and only probe calls while its breaker is half-open.
//
// If at least half of the reachable instances have an open or half-open breaker, the balancer
// ignores the breakers. This is similar to Envoy's panic mode.
func WithBreaker(c breaker.Config) Option { return func(o *options) { o.breaker = &c } }

// WithOnChange adds a callback that receives the balancer's events. If the option is used more than
// once, each event goes to all callbacks in the order in which they were added. A nil callback is
// ignored.
//
// Events for a given service are delivered one at a time, in order. The callback runs on a
// background goroutine with no locks held, but a slow callback delays ejections and other
// background work for that service.
func WithOnChange(f func(Event)) Option {
	return func(o *options) {
		if f != nil {
			o.onChange = append(o.onChange, f)
		}
	}
}

// WithOnInstances sets a callback that receives the changes of a service's instances just before
// the balancer applies them. Package mesh uses it to manage its connections to the instances.
//
// The changes include instances that will not receive traffic, such as unhealthy ones. When the
// service has been idle for a while, or the balancer is closed, the callback receives the removal
// of all instances with inUse set to false. In all other calls, inUse is true.
//
// The callback must not block, modify the instances, or call the balancer.
//
// It is for Muster's own use and may change in any release. The callback must be a
// func(service string, changes []roster.Change, inUse bool), which is not a public type.
func WithOnInstances(callback any) Option {
	return func(o *options) { o.onInstances = callback.(func(string, []roster.Change, bool)) }
}

// WithProbe sets a function that opens and closes a connection to an instance. The balancer calls it
// once when it keeps an instance in rotation whose lease has expired, and drops the instance if the
// connection fails.
//
// It is for Muster's own use and may change in any release.
func WithProbe(f func(context.Context, *registry.Instance) (failed bool)) Option {
	return func(o *options) { o.probe = f }
}

func newOptions(opts []Option) (options, error) {
	o := options{ejection: Ejection{ConsecutiveFailures: -1}, classify: breaker.Classify}
	for _, opt := range opts {
		opt(&o)
	}
	if err := o.validate(); err != nil {
		return options{}, err
	}
	o.ejection = o.ejection.withDefaults()
	if o.onInstances == nil {
		o.onInstances = func(string, []roster.Change, bool) {}
	}
	if o.breaker != nil && o.breaker.Classify != nil {
		o.classify = o.breaker.Classify
	}
	return o, nil
}

func (o *options) validate() error {
	var errs []error
	check := func(ok bool, option, problem string, args ...any) {
		if !ok {
			errs = append(errs, fmt.Errorf("%w: %s: %s", ErrInvalid, option, fmt.Sprintf(problem, args...)))
		}
	}
	if o.filter != "" {
		var err error
		if o.compiledFilter, err = registry.CompileFilter(o.filter); err != nil {
			errs = append(errs, fmt.Errorf("%w: WithFilter: %w", ErrInvalid, err))
		}
	}
	e := o.ejection
	check(min(e.Interval, e.Time) >= 0, "WithEjection", "durations must not be negative; use 0 for the default")
	check(e.MaxShare >= 0 && e.MaxShare <= 1, "WithEjection", "MaxShare is %v, must be between 0 and 1", e.MaxShare)
	if o.breaker != nil {
		if err := o.breaker.Validate(); err != nil {
			errs = append(errs, fmt.Errorf("%w: WithBreaker: %w", ErrInvalid, err))
		}
	}
	return errors.Join(errs...)
}
