package mesh

import (
	"context"
	"time"
)

// callOptions are the options that a context carries for its calls.
type callOptions struct {
	key        string
	zone       string
	filter     string
	tryTimeout *time.Duration // nil for that of the transport
	noRetry    bool
	idempotent bool
	stream     bool
}

type callOptionsKey struct{}

func callOptionsOf(ctx context.Context) callOptions {
	o, _ := ctx.Value(callOptionsKey{}).(callOptions)
	return o
}

func withCallOption(ctx context.Context, set func(*callOptions)) context.Context {
	o := callOptionsOf(ctx)
	set(&o)
	return context.WithValue(ctx, callOptionsKey{}, o)
}

// WithKey returns a context whose calls have a key, for example a user ID. With the strategy "rendezvous", calls with
// the same key go to the same instance.
func WithKey(ctx context.Context, key string) context.Context {
	return withCallOption(ctx, func(o *callOptions) { o.key = key })
}

// WithStream returns a context whose calls wait for events, such as long polls. They are not measured, and they are no
// load for other calls. Server-sent events and upgraded connections need no option.
func WithStream(ctx context.Context) context.Context {
	return withCallOption(ctx, func(o *callOptions) { o.stream = true })
}

// Retryable returns a context whose calls may be sent more than once, whatever their method.
func Retryable(ctx context.Context) context.Context {
	return withCallOption(ctx, func(o *callOptions) { o.idempotent = true })
}

// NoRetry returns a context whose calls have only one try: they are neither retried nor hedged. As in net/http, a GET
// is still sent once more if its connection turns out to be closed.
func NoRetry(ctx context.Context) context.Context {
	return withCallOption(ctx, func(o *callOptions) { o.noRetry = true })
}

// TryTimeout returns a context whose calls use d in place of [WithTryTimeout]. 0 or less means no limit.
func TryTimeout(ctx context.Context, d time.Duration) context.Context {
	return withCallOption(ctx, func(o *callOptions) { o.tryTimeout = &d })
}

// WithZone returns a context whose calls and dials prefer a zone, in place of that of [lb.WithZone]. To exclude the other
// zones, use [WithFilter].
func WithZone(ctx context.Context, zone string) context.Context {
	return withCallOption(ctx, func(o *callOptions) { o.zone = zone })
}

// WithFilter returns a context whose calls and dials go only to instances that match an expression, such as
// `"canary" in tags`. It replaces the filter of ctx, and applies in addition to [lb.WithFilter]. If no healthy instance
// matches, calls fail with registry.ErrNoHealthyInstances. The balancer keeps state for each expression, so use only a few.
func WithFilter(ctx context.Context, expression string) context.Context {
	return withCallOption(ctx, func(o *callOptions) { o.filter = expression })
}
