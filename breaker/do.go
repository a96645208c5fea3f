package breaker

import (
	"context"
	"errors"
)

// errNotReturned is the failure of a function that did not return.
var errNotReturned = errors.New("the function panicked or ended its goroutine")

// Call runs fn and returns its error. If the breaker rejects the call, Call returns an [*OpenError]
// without running fn. If fn panics or calls [runtime.Goexit], the call counts as a failure.
func (b *Breaker) Call(fn func() error) error {
	// Reject here and not in call, where the deferred function would double the time of a rejection.
	if err := b.reject(); err != nil {
		return err
	}
	return b.call(fn)
}

func (b *Breaker) call(fn func() error) error {
	p, err := b.Allow()
	if err != nil {
		return err
	}
	defer p.Fail(errNotReturned) // has no effect if fn returns
	if err = fn(); err != nil {
		p.Done(err)
		return err
	}
	p.Report(Success)
	return nil
}

// CallContext is like [Breaker.Call] for a function that takes a context. If ctx is already done,
// CallContext returns its error without running fn. If ctx is canceled while fn runs, an error of fn is
// neutral. If the deadline of ctx passes, the error is classified as usual.
func (b *Breaker) CallContext(ctx context.Context, fn func(context.Context) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	p, err := b.Allow()
	if err != nil {
		return err
	}
	defer p.Fail(errNotReturned) // has no effect if fn returns
	err = fn(ctx)
	if err != nil && errors.Is(ctx.Err(), context.Canceled) {
		p.Report(Neutral)
	} else {
		p.Done(err)
	}
	return err
}

// Do is like [Breaker.Call] for a function that also returns a value.
func Do[T any](b *Breaker, fn func() (T, error)) (T, error) {
	var v T
	err := b.Call(func() (err error) {
		v, err = fn()
		return err
	})
	return v, err
}

// DoContext is like [Breaker.CallContext] for a function that also returns a value.
func DoContext[T any](ctx context.Context, b *Breaker, fn func(context.Context) (T, error)) (T, error) {
	var v T
	err := b.CallContext(ctx, func(ctx context.Context) (err error) {
		v, err = fn(ctx)
		return err
	})
	return v, err
}
