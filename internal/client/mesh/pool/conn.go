package pool

import (
	"errors"
	"net"
	"net/http"
)

// The errors with which a [Conn] tells why a request has no response.
// After any other error, the connection is broken, and the server may have handled the request.
var (
	// ErrInvalidRequest means that the request would fail on every connection.
	ErrInvalidRequest = errors.New("invalid request")

	// ErrStale means that the server had closed the connection, or had sent bytes that nobody asked
	// for. Nothing was sent.
	ErrStale = errors.New("connection closed before the request was sent")

	// ErrStreamRefused means that an HTTP/2 server has not handled the request (RFC 9113, section
	// 8.7), for example because it shuts down.
	ErrStreamRefused = errors.New("stream refused by server")

	// ErrStreamReset means that an HTTP/2 server has ended the request, which it may have handled.
	ErrStreamReset = errors.New("stream reset by server")
)

// Conn is one connection with HTTP/1 or HTTP/2. Its methods must be safe for concurrent use.
type Conn interface {
	// RoundTrip sends a request once, and returns when the response headers have arrived.
	RoundTrip(*http.Request) (*http.Response, error)

	// Multiplexed reports whether requests can share the connection. The result never changes.
	Multiplexed() bool

	// Capacity returns how many requests the connection can carry, including those in flight. It
	// returns 0 if the connection accepts no further one. It must not block. Unless the connection
	// is multiplexed, the pool asks only between two requests.
	Capacity() int

	// NetConn returns the underlying connection. Do not read or write it.
	NetConn() net.Conn

	// Close closes the connection. The pool calls it when no request is in flight.
	Close() error
}

// Lease is the right to send one request on a connection. It must be released exactly once.
type Lease struct {
	// Reused is false if the connection was dialed for this request. Otherwise the server may have
	// closed it without the client knowing yet.
	Reused bool

	// WasIdle is true if the connection was idle for longer than [RecentFor], so that a timeout for idle
	// connections may have passed.
	WasIdle bool

	pool      *Pool
	entry     *entry
	responses int64 // of the connection when the lease began
}

// Multiplexed reports whether other requests can share the connection.
func (l Lease) Multiplexed() bool { return l.entry.conn.Multiplexed() }

// NetConn returns the underlying connection. Do not read or write it.
func (l Lease) NetConn() net.Conn { return l.entry.conn.NetConn() }

// RoundTrip sends the request; see [Conn].
func (l Lease) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := l.entry.conn.RoundTrip(r)
	if err == nil {
		l.entry.responses.Add(1)
	}
	return response, err
}

// RetireIfUnresponsive keeps later requests off the connection if it had no response during the
// lease. Call it after a timeout: a dead HTTP/2 connection would be used until TCP gives up.
func (l Lease) RetireIfUnresponsive() {
	if l.entry.responses.Load() == l.responses {
		l.pool.retire(l.entry)
	}
}

// Release returns the connection to the pool. If there was a response, its body must have ended or
// be closed.
func (l Lease) Release() { l.pool.release(l.entry) }

// IsIdempotent reports whether a request has an idempotent method (RFC 9110, section 9.2.2) or an
// idempotency key. It may then be sent again if a reused connection turns out to be closed.
func IsIdempotent(r *http.Request) bool {
	switch r.Method {
	case "", http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace, http.MethodPut, http.MethodDelete:
		return true
	}
	return HasIdempotencyKey(r.Header.Values)
}

// HasIdempotencyKey reports whether a request has an idempotency key. header returns the values of
// one of its headers.
func HasIdempotencyKey(header func(name string) []string) bool {
	return len(header("Idempotency-Key")) > 0 || len(header("X-Idempotency-Key")) > 0
}
