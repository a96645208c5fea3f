package quota

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
)

// ConcurrencyLimit limits the work in progress, for each client and for all. Work first waits in
// the queue of its own client, and then in the queue of all clients. So a client has at most its
// own limit in the shared queue, however much work it sends. It is safe for concurrent use.
type ConcurrencyLimit struct {
	Name string // of the limit, for errors and metrics

	perClient int
	all       *semaphore.Weighted
	refusals  atomic.Uint64

	mu      sync.Mutex
	clients map[Client]*clientQueue
}

type clientQueue struct {
	*semaphore.Weighted
	users int // the calls of Do that are in progress or waiting
}

// NewConcurrencyLimit returns a concurrency limit with a name. The limits are sums of weights.
func NewConcurrencyLimit(name string, perClient, all int) *ConcurrencyLimit {
	return &ConcurrencyLimit{
		Name:      name,
		perClient: perClient,
		all:       semaphore.NewWeighted(int64(all)),
		clients:   map[Client]*clientQueue{},
	}
}

// Refusals returns how often work has waited too long.
func (l *ConcurrencyLimit) Refusals() uint64 { return l.refusals.Load() }

// Do waits in the queue and calls work. A weight above the limit of a client counts as that limit.
// After maxWait, the error is [api.ErrRateLimited] if the work has waited for its own client, and
// otherwise [fault.ErrOverloaded]. A maxWait of 0 waits until ctx ends.
func (l *ConcurrencyLimit) Do(
	ctx context.Context, c Client, weight int, maxWait time.Duration, work func() error,
) error {
	n := int64(min(weight, l.perClient))
	own := l.join(c)
	defer l.leave(c, own)

	var deadline time.Time
	if maxWait > 0 {
		deadline = time.Now().Add(maxWait)
	}
	if !acquire(ctx, own.Weighted, n, deadline) {
		return l.refusal(ctx, api.ErrRateLimited, maxWait,
			"this client has too many requests in progress; send fewer concurrent requests")
	}
	defer own.Release(n)

	if !acquire(ctx, l.all, n, deadline) {
		return l.refusal(ctx, fault.ErrOverloaded, maxWait,
			"this node is busy serving other clients; retry later or try another node")
	}
	defer l.all.Release(n)
	return work()
}

func acquire(ctx context.Context, s *semaphore.Weighted, n int64, deadline time.Time) bool {
	if s.TryAcquire(n) {
		return true
	}
	if !deadline.IsZero() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, deadline)
		defer cancel()
	}
	return s.Acquire(ctx, n) == nil
}

func (l *ConcurrencyLimit) refusal(ctx context.Context, kind error, waited time.Duration, reason string) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	l.refusals.Add(1)
	return fmt.Errorf("%w (limit=%s): request timed out after %s in the queue because %s", kind, l.Name, waited, reason)
}

func (l *ConcurrencyLimit) join(c Client) *clientQueue {
	l.mu.Lock()
	defer l.mu.Unlock()
	own := l.clients[c]
	if own == nil {
		own = &clientQueue{Weighted: semaphore.NewWeighted(int64(l.perClient))}
		l.clients[c] = own
	}
	own.users++
	return own
}

func (l *ConcurrencyLimit) leave(c Client, own *clientQueue) {
	l.mu.Lock()
	defer l.mu.Unlock()
	own.users--
	if own.users == 0 {
		delete(l.clients, c)
	}
}
