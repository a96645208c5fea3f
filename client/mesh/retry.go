package mesh

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strconv"
	"time"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/internal/pause"
	"github.com/musterhq/muster/lb"
)

const (
	// maxRounds is how often a call can try all instances. In the second round, an instance may have recovered.
	maxRounds = 2

	// maxRetryAfter limits how long a call waits because of a Retry-After header. If the server asks for more, the
	// caller gets its response.
	maxRetryAfter = 2 * time.Second

	minBackoff = 20 * time.Millisecond
	maxBackoff = 500 * time.Millisecond
)

// call is one RoundTrip with all its tries.
type call struct {
	transport  *Transport
	service    *service
	ctx        context.Context
	req        *http.Request
	body       *requestBody
	options    callOptions
	idempotent bool // whether the request may be sent more than once
	tryTimeout time.Duration
	maxRetries int
	hedging    *Hedging // can be nil

	tried   lb.Tried      // instances that were tried in this round
	round   int           // from 0
	tries   int           // started tries
	retries int           // tries after a failure, or after a try has used its share of the deadline
	readyAt time.Time     // when an instance of this round accepts calls again, according to Retry-After
	pause   time.Duration // before the next try

	budgetExhausted bool // whether the budget has refused a retry
}

// result is the result of a try. If no instance could be called, try is nil.
type result struct {
	try      *try
	response *http.Response
	err      error
	sent     bool // whether the instance may have received the request
}

func newCall(t *Transport, s *service, req *http.Request) *call {
	c := &call{transport: t, service: s, ctx: req.Context(), req: req, body: newRequestBody(req)}
	c.options = callOptionsOf(c.ctx)
	c.idempotent = c.options.idempotent || isIdempotent(req)
	c.tryTimeout = *cmp.Or(c.options.tryTimeout, &t.options.tryTimeout)
	if !c.options.noRetry {
		c.maxRetries, c.hedging = t.options.retries, t.options.hedging
	}
	return c
}

// isIdempotent reports whether a request has an idempotent method (RFC 9110, section 9.2.2) or an idempotency key.
// These are the requests that net/http retries, too.
func isIdempotent(req *http.Request) bool {
	switch req.Method {
	case "", http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace, http.MethodPut, http.MethodDelete:
		return true
	}
	return len(req.Header["Idempotency-Key"]) > 0 || len(req.Header["X-Idempotency-Key"]) > 0
}

// isStream reports whether the response will be a stream: server-sent events, or an upgraded connection such as a
// WebSocket.
func isStream(req *http.Request) bool {
	return req.Header.Get("Accept") == "text/event-stream" || len(req.Header["Upgrade"]) > 0
}

// run tries until a response is good enough or no more retries are allowed.
func (c *call) run() (*http.Response, error) {
	c.service.budget.addCall()
	last := c.try()
	for c.prepareRetry(&last) {
		next := c.try()
		if next.response == nil && last.response != nil || next.try == nil && last.try != nil {
			break // The last result tells the caller more.
		}
		last.discard()
		last = next
	}
	switch {
	case last.response != nil:
		last.response.Request = c.req.WithContext(context.WithValue(c.ctx, instanceKey{}, last.try.picked.Instance()))
		return last.response, nil
	case c.ctx.Err() != nil && !errors.Is(last.err, c.ctx.Err()):
		last.err = fmt.Errorf("%w, after a try failed: %w", context.Cause(c.ctx), last.err)
	}
	if c.budgetExhausted {
		last.err = fmt.Errorf("%w (not retried: the retry budget is exhausted)", last.err)
	}
	if last.try == nil {
		return nil, fmt.Errorf("mesh: service %s: %w", c.service.name, last.err)
	}
	return nil, &TryError{
		Service: c.service.name, Instance: last.try.picked.Instance().ID, Address: last.try.pool.address, Tries: c.tries,
		Err: last.err,
	}
}

func (r *result) discard() {
	if r.response != nil {
		r.response.Body.Close()
	}
}

// try makes the next try, or several tries if the call is hedged.
func (c *call) try() result {
	if err := sleep(c.ctx, c.pause); err != nil {
		return result{err: err}
	}
	c.pause = 0
	// The caller sets the values of a trailer while the body is read. Only one try at a time can read them.
	if c.idempotent && c.body.repeatable() && c.req.Trailer == nil && (c.hedging != nil || c.share() > 0) {
		return c.hedge()
	}
	t, err := c.startTry(c.pick)
	if err != nil {
		return result{err: err}
	}
	// A request that must not be sent twice gives up its wait for a connection, but only if a retry can follow.
	if share := c.share(); share > 0 && t.sending != nil && c.round+1 < maxRounds {
		timer := time.AfterFunc(share, func() {
			if !t.sending.sent() && c.spendBudget() {
				t.cancel(errNotConnected)
			}
		})
		defer timer.Stop()
	}
	return t.send()
}

// prepareRetry decides whether to retry after a result, and prepares the retry.
func (c *call) prepareRetry(r *result) bool {
	switch {
	case r.try == nil: // No instance can be called.
		return false
	case c.ctx.Err() != nil:
		return false
	case r.response != nil && !(isRetryable(r.response) && c.idempotent):
		return false
	case r.err != nil && r.sent && !c.idempotent:
		return false
	case c.retries >= c.maxRetries || !c.body.available():
		return false
	}
	if r.response != nil {
		wait := retryAfter(r.response)
		if r.response.StatusCode != http.StatusTooManyRequests {
			if at := time.Now().Add(wait); at.After(c.readyAt) {
				c.readyAt = at // This applies to one instance, so another one can be called at once.
			}
		} else if c.pause = wait; wait > maxRetryAfter {
			return false
		}
	}
	if spent := errors.Is(r.err, errNotConnected); !spent && !c.spendBudget() {
		c.budgetExhausted = true
		return false
	}
	c.retries++
	if c.retries > 1 {
		c.pause = max(c.pause, backoff(c.retries-1))
	}
	if r.response != nil {
		r.try.bufferBody(r.response)
	}
	return true
}

// isRetryable reports whether another instance may have a better response.
func isRetryable(r *http.Response) bool {
	switch r.StatusCode {
	case http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return true
	}
	return false
}

func (c *call) spendBudget() bool {
	ok := c.service.budget.spend()
	if !ok {
		increment(c.ctx, c.transport.telemetry.exhausted, c.service.name)
	}
	return ok
}

// startTry chooses an instance and reserves what the try needs. The caller must call send on the returned try.
func (c *call) startTry(pick func() (lb.Call, error)) (*try, error) {
	if !c.service.throttle.admit() {
		increment(c.ctx, c.transport.telemetry.throttles, c.service.name)
		return nil, c.service.throttle.err()
	}
	t, err := c.newTry(pick)
	if err != nil {
		c.service.throttle.accepted()
		return nil, err
	}
	c.tried.Add(t.picked.Instance().ID)
	c.tries++
	return t, nil
}

// pick chooses an instance that the call has not tried. If all were tried, a second round begins after a pause.
func (c *call) pick() (lb.Call, error) {
	picked, err := c.pickUntried()
	if c.round+1 == maxRounds || c.tried.Len() == 0 || !errors.Is(err, lb.ErrAllTried) && !errors.Is(err, breaker.ErrOpen) {
		return picked, err
	}
	wait := max(backoff(max(c.retries, 1)), time.Until(c.readyAt))
	if wait > maxRetryAfter || sleep(c.ctx, wait) != nil {
		return picked, err
	}
	c.tried.Reset()
	c.round++
	c.readyAt = time.Time{}
	return c.pickUntried()
}

func (c *call) pickUntried() (lb.Call, error) {
	picked, err := c.service.balancer.Acquire(c.ctx, lb.Query{
		Key: c.options.key, Zone: c.options.zone, Filter: c.options.filter,
		Tried: &c.tried, Stream: c.options.stream || isStream(c.req),
	})
	c.transport.telemetry.picked(c.ctx, c.service.name, err)
	return picked, err
}

// backoff returns a random pause before the nth retry, from 1, that grows exponentially.
func backoff(n int) time.Duration {
	d := min(minBackoff<<min(n-1, 10), maxBackoff)
	return d/2 + rand.N(d/2+1)
}

// retryAfter parses the Retry-After header, which is a number of seconds or a date. It returns 0 if there is none.
func retryAfter(r *http.Response) time.Duration {
	h := r.Header.Get("Retry-After")
	if s, err := strconv.Atoi(h); err == nil || errors.Is(err, strconv.ErrRange) {
		return time.Duration(min(max(s, 0), 1<<30)) * time.Second
	}
	at, err := http.ParseTime(h)
	if err != nil {
		return 0
	}
	return max(0, time.Until(at))
}

// sleep returns an error at once if ctx would end during the pause.
func sleep(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return nil
	}
	if end, ok := ctx.Deadline(); ok && time.Until(end) <= d {
		return context.DeadlineExceeded
	}
	if !pause.For(ctx, d) {
		return context.Cause(ctx)
	}
	return nil
}

const (
	maxBufferedBody  = 4 << 10
	bodyBufferPeriod = 100 * time.Millisecond
)

// bufferBody reads a short response body into memory. So the connection can be reused, and the try ends, while the call
// retries. If the body does not arrive in time, reading it later returns an error.
func (t *try) bufferBody(r *http.Response) {
	if r.Body == http.NoBody || r.ContentLength < 0 || r.ContentLength > maxBufferedBody {
		return
	}
	timer := time.AfterFunc(bodyBufferPeriod, func() { t.cancel(errTryTimeout) })
	defer timer.Stop()
	data, err := io.ReadAll(r.Body)
	r.Body.Close()
	body := io.Reader(bytes.NewReader(data))
	if err != nil {
		body = io.MultiReader(body, errorReader{err})
	}
	r.Body = io.NopCloser(body)
}

type errorReader struct{ err error }

func (r errorReader) Read([]byte) (int, error) { return 0, r.err }
