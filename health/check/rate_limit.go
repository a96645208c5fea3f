package check

import (
	"container/list"
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/musterhq/muster/health/probe"
)

// targetRate is how many checks a node sends to one address and port in a second, and how many it
// may send in a burst.
const targetRate = 100

// rateLimit limits the checks of each address and port. The zero value is ready to use.
// It is safe for concurrent use.
//
// A check that waits has no goroutine, because one client can make very many checks wait.
type rateLimit struct {
	delayed atomic.Uint64

	mu      sync.Mutex
	targets map[netip.AddrPort]*targetQueue
	cleaned time.Time
}

// targetQueue holds the checks that wait for one address and port. Their services are served round
// robin, so a service with many checks does not starve the others.
type targetQueue struct {
	tokens  *rate.Limiter
	order   []string              // the services in waiting; a timer is set while this is not empty
	waiting map[string]*list.List // of func(), by service
}

// probe runs a check, unless that would exceed the limit of an address. Then it returns this
// address and the outcome [probe.Error]. The parameter granted lists the addresses for which the
// check has already waited.
func (l *rateLimit) probe(
	ctx context.Context, p Prober, t probe.Target, granted []netip.AddrPort,
) (probe.Result, *netip.AddrPort) {
	var busy atomic.Pointer[netip.AddrPort]
	var asked sync.Map // by address
	t.Admit = func(to netip.AddrPort) bool {
		_, askedBefore := asked.LoadOrStore(to, true)
		switch {
		case busy.Load() != nil:
			// The check is delayed already, so it takes no more tokens.
		case askedBefore:
			// A redirect can't wait, because the timeout of its check is running.
			// The next checks wait longer instead.
			l.tokens(to).Reserve()
		case slices.Contains(granted, to):
			// The check got its token while it waited.
		case !l.tokens(to).Allow():
			busy.Store(new(to))
		}
		return busy.Load() == nil
	}

	result := p.Probe(ctx, t)
	// If a name has several addresses, the prober may have skipped the busy address and failed at
	// another address. That failure must not count, because the busy address might have passed.
	if to := busy.Load(); to != nil && !result.Outcome.Good() {
		l.delayed.Add(1)
		return probe.Result{Outcome: probe.Error, Output: "delayed by the per-address rate limit (check_rate)"}, to
	}
	return result, nil
}

// tokens returns the token bucket of an address. While checks wait, [rateLimit.schedule] has
// already reserved the next token, so a new check can't overtake them.
func (l *rateLimit) tokens(to netip.AddrPort) *rate.Limiter {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.queue(to).tokens
}

func (l *rateLimit) queue(to netip.AddrPort) *targetQueue {
	if now := time.Now(); now.Sub(l.cleaned) > time.Minute {
		l.cleaned = now
		maps.DeleteFunc(l.targets, func(_ netip.AddrPort, q *targetQueue) bool {
			return len(q.order) == 0 && q.tokens.Tokens() >= targetRate
		})
	}
	if l.targets == nil {
		l.targets = map[netip.AddrPort]*targetQueue{}
	}
	if l.targets[to] == nil {
		l.targets[to] = &targetQueue{
			tokens:  rate.NewLimiter(targetRate, targetRate),
			waiting: map[string]*list.List{},
		}
	}
	return l.targets[to]
}

// wait calls grant in another goroutine when the check may run.
// The returned function removes the check from the queue, if it is still there.
func (l *rateLimit) wait(to netip.AddrPort, service string, grant func()) (cancel func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	q := l.queue(to)
	checks := q.waiting[service]
	if checks == nil {
		checks = list.New()
		q.waiting[service] = checks
		q.order = append(q.order, service)
		if len(q.order) == 1 {
			l.schedule(q)
		}
	}
	element := checks.PushBack(grant)
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		checks.Remove(element)
	}
}

// schedule reserves the next token. When the token becomes available, a waiting check gets it.
func (l *rateLimit) schedule(q *targetQueue) {
	time.AfterFunc(q.tokens.Reserve().Delay(), func() {
		l.mu.Lock()
		grant := q.pop()
		if len(q.order) > 0 {
			l.schedule(q)
		}
		l.mu.Unlock()
		grant()
	})
}

// pop removes the first check of the next service in the round robin.
func (q *targetQueue) pop() (grant func()) {
	for len(q.order) > 0 {
		service := q.order[0]
		q.order = q.order[1:]
		if checks := q.waiting[service]; checks.Len() > 0 {
			q.order = append(q.order, service)
			return checks.Remove(checks.Front()).(func())
		}
		delete(q.waiting, service)
	}
	return func() {}
}
