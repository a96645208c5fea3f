package apiclient

import (
	"context"
	"sync"
	"time"

	"github.com/musterhq/muster/client/pool"
	"github.com/musterhq/muster/internal/backoff"
)

// The limit of the backoff is low, because a node that has started expects heartbeats within a TTL.
const (
	minDialBackoff = 25 * time.Millisecond
	maxDialBackoff = time.Second
)

type dialFunc func(context.Context) (pool.Conn, error)

// withBackoff returns a function that calls dial, except during the backoff after a failure. Then
// it returns the last error at once. So the calls that have waited for a dial share its failure.
func withBackoff(dial dialFunc) dialFunc {
	var (
		mu      sync.Mutex
		delays  = backoff.New(minDialBackoff, maxDialBackoff)
		retryAt time.Time
		lastErr error
	)
	recentFailure := func() error {
		mu.Lock()
		defer mu.Unlock()
		if time.Now().Before(retryAt) {
			return lastErr
		}
		return nil
	}

	return func(ctx context.Context) (pool.Conn, error) {
		if err := recentFailure(); err != nil {
			return nil, err
		}
		conn, err := dial(ctx)

		mu.Lock()
		defer mu.Unlock()
		lastErr = err
		if err == nil {
			delays.Reset()
		} else {
			retryAt = time.Now().Add(delays.Next())
		}
		return conn, err
	}
}
