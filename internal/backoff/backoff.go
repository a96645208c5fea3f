// Package backoff computes the delays between retries.
package backoff

import (
	"context"
	"time"

	"github.com/cenkalti/backoff/v7"

	"github.com/musterhq/muster/internal/concurrent"
)

// Backoff is a delay that doubles with each use. It is not safe for concurrent use.
type Backoff struct{ delays backoff.ExponentialBackOff }

// New returns a backoff whose average delay grows from first to limit. Each delay differs randomly
// from the average by up to a half, so that clients which fail together do not retry together.
func New(first, limit time.Duration) Backoff {
	return Backoff{delays: backoff.ExponentialBackOff{
		InitialInterval:     first,
		MaxInterval:         limit,
		Multiplier:          2,
		RandomizationFactor: 0.5,
	}}
}

// WithJitter returns a backoff whose delays differ from the average by up to the given share,
// instead of a half. The share is from 0 to 1.
func (b Backoff) WithJitter(share float64) Backoff {
	b.delays.RandomizationFactor = share
	return b
}

// Next returns the next delay.
func (b *Backoff) Next() time.Duration { return b.delays.NextBackOff() }

// Wait waits for the next delay. It returns false if ctx ends first.
func (b *Backoff) Wait(ctx context.Context) bool { return concurrent.Sleep(ctx, b.Next()) }

// Reset starts again with the first delay.
func (b *Backoff) Reset() { b.delays.Reset() }
