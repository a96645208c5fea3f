package grpcresolver

import (
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/lb/traffic"
)

// callReport collects the tries of a unary call, so that the call counts once in the reports to the
// registry. It is safe for concurrent use.
type callReport struct {
	mu       sync.Mutex
	resolver *serviceResolver // nil until the first try
	last     traffic.Try
	sent     bool // whether a try has gone to an instance
}

// record counts a try. Only [UnaryInterceptor] knows which tries belong together.
// Otherwise call is nil, and each try counts as a call.
func (r *serviceResolver) record(call *callReport, try traffic.Try) {
	counter := r.options.counter
	if counter == nil {
		return
	}
	if call == nil {
		counter.AddTry(r.service, try)
		counter.AddCall(r.service, try.Latency, try.Result.Failed())
		return
	}
	call.mu.Lock()
	defer call.mu.Unlock()
	call.resolver = r
	call.last = try
	if try.Instance != nil { // A call that waits for a connection looks for an instance again and again.
		try.Retry = call.sent
		call.sent = true
		counter.AddTry(r.service, try)
	}
}

// hasSent reports whether an earlier try has gone to an instance. c can be nil.
func (c *callReport) hasSent() bool {
	if c == nil {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.sent
}

// end counts a call that has ended with an error, or with nil.
func (c *callReport) end(latency time.Duration, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.resolver
	if r == nil || status.Code(err) == codes.Canceled || (!c.sent && !isUnreachable(err)) {
		return
	}
	if !c.sent {
		r.options.counter.AddTry(r.service, c.last)
	}
	if c.last.Latency == traffic.NotMeasured {
		latency = traffic.NotMeasured
	}
	r.options.counter.AddCall(r.service, latency, err != nil && c.last.Result.Failed())
}

// isUnreachable tells a call that got no connection from one that gRPC has refused to send, for
// example because it is too large.
func isUnreachable(err error) bool {
	return status.Code(err) == codes.Unavailable || status.Code(err) == codes.DeadlineExceeded
}
