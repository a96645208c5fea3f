package grpcresolver

import (
	"context"

	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// callOptions are the options that a context carries for its calls.
type callOptions struct {
	key      string
	zone     string
	filter   string
	tried    *lb.Tried          // can be nil
	instance *registry.Instance // receives the chosen instance; can be nil
	stream   bool
}

type callOptionsKey struct{}

func callOptionsOf(ctx context.Context) callOptions {
	o, _ := ctx.Value(callOptionsKey{}).(callOptions)
	return o
}

// WithKey returns a context whose calls have a key, for example a user ID. With the strategy "rendezvous", calls with
// the same key go to the same instance.
func WithKey(ctx context.Context, key string) context.Context {
	o := callOptionsOf(ctx)
	o.key = key
	return context.WithValue(ctx, callOptionsKey{}, o)
}

// WithZone returns a context whose calls prefer a zone, in place of that of [lb.WithZone]. To exclude the other zones, use
// [WithFilter].
func WithZone(ctx context.Context, zone string) context.Context {
	o := callOptionsOf(ctx)
	o.zone = zone
	return context.WithValue(ctx, callOptionsKey{}, o)
}

// WithFilter returns a context whose calls go only to instances that match an expression, such as `"canary" in tags`. It
// replaces the filter of ctx, and applies in addition to [lb.WithFilter]. Calls fail with the code Unavailable if no healthy
// instance matches, and with Internal if the expression is invalid. The balancer keeps state for each expression, so use
// only a few.
func WithFilter(ctx context.Context, expression string) context.Context {
	o := callOptionsOf(ctx)
	o.filter = expression
	return context.WithValue(ctx, callOptionsKey{}, o)
}

// WithStream returns a context whose calls wait for events, such as long polls. Like streams, they are not measured, and
// they are no load for other calls.
func WithStream(ctx context.Context) context.Context {
	o := callOptionsOf(ctx)
	o.stream = true
	return context.WithValue(ctx, callOptionsKey{}, o)
}
