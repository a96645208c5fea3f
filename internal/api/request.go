package api

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"
)

// Time limits for a single node. Those for the leader and for writes are longer than the node's own, so that the node
// can report the reason of a timeout.
const (
	localTimeout   = 3 * time.Second  // reads that a node answers from its memory
	leaderTimeout  = 12 * time.Second // reads for which a node asks the leader
	writeTimeout   = 20 * time.Second
	restoreTimeout = 15 * time.Minute
)

// Call is a call of the HTTP API that can be sent to any node. T is the type of the response body.
type Call[T any] struct{ request }

// WithTimeout returns the call with another time limit for each node.
func (c Call[T]) WithTimeout(timeout time.Duration) Call[T] {
	c.timeout = timeout
	return c
}

// Key returns the idempotency key of a write, or an empty string if the call has none.
func (c Call[T]) Key() string { return c.key }

// WithKey returns the write with the idempotency key of an earlier one, which it repeats. The write is applied once.
// Only the drain time may differ.
func (c Call[T]) WithKey(key string) Call[T] {
	c.key = key
	return c
}

// Again returns a registration with [ParamAgain], if again is true.
func (c Call[T]) Again(again bool) Call[T] {
	if again {
		c.query = url.Values{ParamAgain: {"true"}}
	}
	return c
}

// request is the part of a [Call] that does not depend on the type of the response.
type request struct {
	method  string
	path    string // escaped
	query   url.Values
	body    any    // encoded as JSON; nil for none
	accept  string // media type of the response; empty for JSON
	key     string // idempotency key; empty if the server does not remember the call
	timeout time.Duration

	sessionRead bool // the response must not be older than what the session has seen
	idempotent  bool // it is safe to repeat the call without a key, although it is not a read
	aboutWatch  bool // the call is about a watch, which only one node knows

	validate func(body any) bool // reports whether the body of a successful response answers this call; nil accepts any
}

func (r request) isRead() bool { return r.method == http.MethodGet }

func (r request) isLinearizable() bool { return r.query.Get(ParamConsistency) == Linearizable }

// isRepeatable reports whether it is safe to send the call several times.
func (r request) isRepeatable() bool { return r.isRead() || r.idempotent || r.key != "" }

func (r request) url(node *url.URL) string {
	u := node.String() + r.path
	if len(r.query) > 0 {
		u += "?" + r.query.Encode()
	}
	return u
}

func (r request) encodeBody() ([]byte, error) {
	if r.body == nil {
		return nil, nil
	}
	b, err := Encode(r.body)
	if err != nil {
		return nil, fmt.Errorf("encode the request: %w", err)
	}
	return b, nil
}

// httpRequest returns the HTTP request for a node.
func (r request) httpRequest(ctx context.Context, node *url.URL) (*http.Request, error) {
	payload, err := r.encodeBody()
	if err != nil {
		return nil, err
	}
	var body io.Reader
	if payload != nil {
		body = bytes.NewReader(payload)
	}
	request, err := http.NewRequestWithContext(ctx, r.method, r.url(node), body)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Accept", cmp.Or(r.accept, TypeJSON))
	if payload != nil {
		request.Header.Set("Content-Type", TypeJSON)
	}
	if r.key != "" {
		request.Header.Set(HeaderIdempotencyKey, r.key)
	}
	return request, nil
}

// write returns a write to the replicated state. Its idempotency key ensures that it is applied once, even if several
// nodes receive it.
func write(method, path string, body any) request {
	w := command(method, path, body)
	w.key = rand.Text()
	return w
}

// command returns a write that the server does not remember by a key.
func command(method, path string, body any) request {
	return request{method: method, path: path, body: body, timeout: writeTimeout}
}

// validated returns a call that checks the body of successful responses. A proxy may send an error with status 200.
// Without the check, the client would take it for an empty service or for renewed leases.
func validated[T any](r request, valid func(T) bool) Call[T] {
	r.validate = func(body any) bool {
		b, ok := body.(T)
		return ok && valid(b)
	}
	return Call[T]{r}
}
