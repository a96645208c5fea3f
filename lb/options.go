package lb

import (
	"errors"
	"fmt"

	"github.com/musterhq/muster/breaker"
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
	onChange       func(Event)
	onInstances    func(string, []registry.Instance, bool)
}

// WithZone prefers the instances of a zone. All calls stay in the zone while its share of the
// capacity is close to that of the other zones. Below that, a growing share of the calls goes
// elsewhere. [Query.Zone] overrides the zone for one call.
func WithZone(zone string) Option { return func(o *options) { o.zone = zone } }

// WithFilter limits the balancer to the instances that match an expression, for example
//
//	"v2" in tags
//	zone == "eu-1" and metadata.version matches "^2\\."
//
// [registry.Filter] describes the language. [Query.Filter] limits one call, in addition to that.
func WithFilter(expression string) Option { return func(o *options) { o.filter = expression } }

// WithEjection enables outlier detection: it ejects instances for some time if they keep failing
// while the others work.
func WithEjection(e Ejection) Option { return func(o *options) { o.ejection = e } }

// WithBreaker gives each instance a circuit breaker. An instance with an open breaker is not
// chosen, and one with a half-open breaker only for as many probes as the breaker admits. But breakers
// are ignored while they would exclude at least half of the instances that accept connections.
func WithBreaker(c breaker.Config) Option { return func(o *options) { o.breaker = &c } }

// WithOnChange sets a function that receives the events of the balancer. The events of a service
// arrive one at a time and in order. The function runs outside of calls and locks, but a slow
// function delays the maintenance of the service.
func WithOnChange(f func(Event)) Option { return func(o *options) { o.onChange = f } }

// WithOnInstances sets a function for callers that keep connections. It receives the instances of a
// service just before the balancer uses them; only the discoverable ones get calls. When the
// service is idle or the balancer closes, inUse is false. The function must not block, change the
// instances, or call the balancer.
func WithOnInstances(f func(service string, instances []registry.Instance, inUse bool)) Option {
	return func(o *options) { o.onInstances = f }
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
	if o.onChange == nil {
		o.onChange = func(Event) {}
	}
	if o.onInstances == nil {
		o.onInstances = func(string, []registry.Instance, bool) {}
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
	check(min(e.Interval, e.Time) >= 0, "WithEjection", "a duration is negative: use 0 for the default")
	check(e.MaxShare >= 0 && e.MaxShare <= 1, "WithEjection", "MaxShare %v is not between 0 and 1", e.MaxShare)
	if o.breaker != nil {
		if err := o.breaker.Validate(); err != nil {
			errs = append(errs, fmt.Errorf("%w: WithBreaker: %w", ErrInvalid, err))
		}
	}
	return errors.Join(errs...)
}
