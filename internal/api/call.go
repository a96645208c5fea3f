package api

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/musterhq/muster/internal/fault"
)

// Time limits for a single node. Those for the leader and for writes are longer than the node's own, so that the node
// can report the reason of a timeout.
const (
	localTimeout   = 3 * time.Second  // reads that a node answers from its memory
	leaderTimeout  = 12 * time.Second // reads for which a node asks the leader
	writeTimeout   = 20 * time.Second
	restoreTimeout = 15 * time.Minute
)

// maxResponseSize is the limit for a response in bytes. The state of a large cluster is much smaller.
const maxResponseSize = 256 << 20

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

// withShortTimeout leaves at least half of the time until the deadline of ctx for other nodes. It does not change a
// drain, which has to wait for other clients.
func (c Call[T]) withShortTimeout(ctx context.Context) Call[T] {
	deadline, _ := ctx.Deadline()
	if !c.query.Has(ParamDrain) {
		c.timeout = min(c.timeout, max(time.Until(deadline)/2, minAttemptTimeout))
	}
	return c
}

func (c Call[T]) linearizable() Call[T] {
	c.query = maps.Clone(c.query)
	c.query.Set(ParamConsistency, Linearizable)
	c.timeout = leaderTimeout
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

// Response is the response of a node to a [Call].
type Response[T any] struct {
	Body    T
	Created bool          // the write created an instance
	Index   uint64        // of the state that a read shows, or at which a write was committed
	Cluster string        // id of the node's cluster
	Age     time.Duration // of the state that a read shows; see [HeaderAge]
	Digest  string        // of a registration; see [HeaderDigest]
}

func (r *Response[T]) setHeader(h http.Header) {
	r.Index, r.Cluster, r.Digest = indexOf(h), h.Get(HeaderCluster), h.Get(HeaderDigest)
	if ms, err := strconv.ParseInt(h.Get(HeaderAge), 10, 64); err == nil {
		r.Age = time.Duration(ms) * time.Millisecond
	}
}

// indexOf returns 0 if the node has not joined a cluster.
func indexOf(h http.Header) uint64 {
	index, _ := strconv.ParseUint(h.Get(HeaderIndex), 10, 64)
	return index
}

// Do sends a call to one node after the other until one answers. Reads and writes with an idempotency key continue
// after any failure of a node. Other calls continue only if the failed node has certainly not applied them.
//
// The error is a [*Problem] if a node returned one, or an [*UnreachableError] if no node was reached. It is marked
// with [fault.Unknown] if a write may have been applied. Index, Cluster and Age of the response are also set after a
// [*Problem].
func Do[T any](ctx context.Context, c *Client, call Call[T]) (Response[T], error) {
	var response Response[T]
	err := c.tryNodes(ctx, call.request, func(node *url.URL) (err error) {
		response, err = send[T](ctx, c, node, call.request)
		return err
	})
	return response, err
}

// Delays between the rounds of [Retry].
const (
	defaultTimeout    = 10 * time.Second
	minRetryDelay     = 50 * time.Millisecond
	maxRetryDelay     = time.Second
	minAttemptTimeout = 250 * time.Millisecond
)

// Retry repeats [Do] until it succeeds, another attempt is useless or unsafe, or the context reaches its deadline. If
// the context has no deadline, the timeout of the client applies.
//
// If no node has reached the index that the session has seen, Retry asks a majority. If the majority has not reached
// it either, the cluster was restored from older data, and the session continues from there.
func Retry[T any](ctx context.Context, c *Client, call Call[T]) (Response[T], error) {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.timeout)
		defer cancel()
	}
	unknown := false // whether an earlier round may have been applied
	for delay := minRetryDelay; ; delay = min(2*delay, maxRetryDelay) {
		response, err := Do(ctx, c, call.withShortTimeout(ctx))
		if err == nil {
			return response, nil
		}
		unknown = unknown || fault.IsUnknown(err)
		if unknown && !fault.IsUnknown(err) && !isFinal(err) {
			err = fault.Unknown(err)
		}
		if _, ok := errors.AsType[*UnreachableError](err); !ok && !canTryNext(call.request, err) {
			return response, err
		}
		if call.sessionRead && errors.Is(err, fault.ErrIndexNotReached) {
			call = call.linearizable()
		}
		wait := delay/2 + rand.N(delay)
		if deadline, _ := ctx.Deadline(); time.Until(deadline) <= wait {
			return response, err
		}
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return response, err
		}
	}
}

// send sends a call to one node.
func send[T any](ctx context.Context, c *Client, node *url.URL, call request) (Response[T], error) {
	ctx, cancel := context.WithTimeout(ctx, call.timeout)
	defer cancel()
	var response Response[T]
	r, err := call.httpRequest(ctx, node)
	if err != nil {
		return response, err
	}
	header, err := c.roundTrip(node, call, r, func(answer *http.Response) (err error) {
		response, err = readResponse[T](ctx, node, call, answer)
		return err
	})
	response.setHeader(header)
	return response, err
}

// readResponse reads a successful response. The caller sets what the headers say.
func readResponse[T any](ctx context.Context, node *url.URL, call request, from *http.Response) (Response[T], error) {
	response := Response[T]{Created: from.StatusCode == http.StatusCreated}
	body, err := readBody(ctx, node, call, from)
	if err != nil {
		return Response[T]{}, err
	}
	if len(body) > 0 {
		err = json.Unmarshal(body, &response.Body)
	}
	if err == nil && call.validate != nil && !call.validate(response.Body) {
		err = fmt.Errorf("unexpected content: %.80q", body)
	}
	if err != nil {
		err = fmt.Errorf("%s sent an invalid response; is it a Muster node? %w", node, err)
		return Response[T]{}, withUnknownOutcome(call, err)
	}
	return response, nil
}

// readError converts a failed response into an error.
func readError(ctx context.Context, node *url.URL, call request, response *http.Response) error {
	body, err := readBody(ctx, node, call, response)
	if err != nil {
		return err
	}
	problem := ParseProblem(response.StatusCode, body)
	if problem.Code != "" {
		return problem
	}
	if call.isRead() {
		problem.Outcome = ""
	}
	return fmt.Errorf("%s answered HTTP %d, but not like a Muster node; is it one? %w", node, response.StatusCode, problem)
}

func readBody(ctx context.Context, node *url.URL, call request, response *http.Response) ([]byte, error) {
	body, err := io.ReadAll(io.LimitReader(response.Body, maxResponseSize+1))
	if err != nil {
		return nil, noResponse(ctx, node, call, err)
	}
	if len(body) > maxResponseSize {
		return nil, withUnknownOutcome(call, fmt.Errorf("%s sent more than %d bytes", node, maxResponseSize))
	}
	return body, nil
}

// noResponse returns the error of a call that was sent, but not answered completely.
func noResponse(ctx context.Context, node *url.URL, call request, err error) error {
	return withUnknownOutcome(call, fmt.Errorf("no response from %s: %w", node, rootCause(ctx, err)))
}

// withUnknownOutcome marks the error of a write that may have been applied.
func withUnknownOutcome(call request, err error) error {
	if call.isRead() {
		return err
	}
	return fault.Unknown(err)
}
