package apiclient

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"syscall"
	"time"

	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/span"
)

// Time limits for a single node. Those for the leader and for writes are longer than the node's
// own, so that the node can report the reason of a timeout. See also [Client.tryTimeout].
const (
	localTimeout   = 3 * time.Second  // reads that a node serves from memory
	leaderTimeout  = 12 * time.Second // reads for which a node asks the leader
	writeTimeout   = 20 * time.Second
	restoreTimeout = 15 * time.Minute
)

// Call is a call of the HTTP API that can be sent to any node. T is the type of the response body.
//
// Call has functions instead of methods, because Go would compile each method for every T in every
// importing package, whether it is used there or not.
type Call[T any] struct{ request request }

// WithTimeout returns the call with another time limit for each node.
func WithTimeout[T any](c Call[T], timeout time.Duration) Call[T] {
	c.request.timeout = timeout
	return c
}

// Key returns the idempotency key of a write, or an empty string if the call has none.
func Key[T any](c Call[T]) string { return c.request.key }

// WithKey returns the write with the idempotency key of an earlier one, which it retries. The write
// is applied once. Only the drain time may differ.
func WithKey[T any](c Call[T], key string) Call[T] {
	c.request.key = key
	return c
}

// Reregister returns a registration with [api.ParamReregister], which does not supersede another
// process.
func Reregister[T any](c Call[T]) Call[T] { return withFlag(c, api.ParamReregister) }

// withFlag returns a call with one more parameter, whose value is true.
func withFlag[T any](c Call[T], name string) Call[T] {
	query := url.Values{name: {"true"}}
	maps.Copy(query, c.request.query)
	c.request.query = query
	return c
}

// WithoutHedging returns a call that is sent to one node at a time.
func WithoutHedging[T any](c Call[T]) Call[T] {
	c.request.hedgeDelay = 0
	return c
}

// untyped returns the request with a decoder for a response body of type T.
//
// To keep builds fast, [Do] and [Retry] only convert with untyped and [typed], and leave the work
// to functions that are not generic, which are compiled once.
func untyped[T any](c Call[T]) request {
	c.request.decode = decodeBody[T]
	return c.request
}

// decodeBody returns a T, which is the zero value if the body is empty.
func decodeBody[T any](data []byte) (any, error) {
	var body T
	if len(data) == 0 {
		return body, nil
	}
	err := json.Unmarshal(data, &body)
	return body, err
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

	ifMatch  uint64 // the modify index that the instance or policy must have; 0 for any
	ifAbsent bool   // whether it must not exist

	kind       callKind
	prefer     preference    // see [Client.nodesFor]
	hedgeDelay time.Duration // see [localHedgeDelay]; 0 if the call is not hedged
	urgent     bool          // calls of the application fail until it returns; see rule 3 of [dialer]

	snapshot     io.Reader // uploaded in place of body; can be nil
	snapshotSize int64     // bytes

	sessionRead bool // the response must not be older than what the session has seen
	idempotent  bool // it is safe to retry the call without a key, although it is not a read

	decode func(data []byte) (body any, err error) // set by [untyped]; [exchange] requires it

	validate func(body any) bool // reports whether the body of a successful response matches this call; nil accepts any
}

func (r request) isRead() bool { return r.method == http.MethodGet }

func (r request) isLinearizable() bool { return r.query.Get(api.ParamConsistency) == api.Linearizable }

func (r request) isSafeToRetry() bool { return r.isRead() || r.idempotent || r.key != "" }

// throughLeader returns a read with the times of one for which the node asks the leader.
func (r request) throughLeader() request {
	r.kind = leaderCall
	r.timeout = leaderTimeout
	r.hedgeDelay = leaderHedgeDelay
	return r
}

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
	b, err := api.Encode(r.body)
	if err != nil {
		return nil, fmt.Errorf("encode request: %w", err)
	}
	return b, nil
}

func (r request) httpRequest(ctx context.Context, node *url.URL) (*http.Request, error) {
	payload, err := r.encodeBody()
	if err != nil {
		return nil, err
	}
	request, err := http.NewRequestWithContext(ctx, r.method, r.url(node), bytes.NewReader(payload))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Accept", cmp.Or(r.accept, api.TypeJSON))
	if payload != nil {
		request.Header.Set("Content-Type", api.TypeJSON)
	}
	if r.snapshot != nil {
		request.Header.Set("Content-Type", api.TypeSnapshot)
		request.Header.Set("Expect", "100-continue") // A node can refuse before the upload.
		request.Body = io.NopCloser(r.snapshot)
		request.GetBody = nil
		request.ContentLength = r.snapshotSize
	}
	if r.ifMatch != 0 {
		request.Header.Set("If-Match", fmt.Sprintf(`"%d"`, r.ifMatch))
	}
	if r.ifAbsent {
		request.Header.Set("If-None-Match", "*")
	}
	if r.key != "" {
		request.Header.Set(api.HeaderIdempotencyKey, r.key)
	}
	return request, nil
}

// queryOf returns the parameters that are not empty.
func queryOf(parameters map[string]string) url.Values {
	query := url.Values{}
	for name, value := range parameters {
		if value != "" {
			query.Set(name, value)
		}
	}
	return query
}

// read returns a read that a node serves without the leader.
func read(path string, query url.Values) request {
	return request{method: http.MethodGet, path: path, query: query, timeout: localTimeout, hedgeDelay: localHedgeDelay}
}

// write returns a write to the replicated state. Its idempotency key ensures that it is applied
// once, even if several nodes receive it.
func write(method, path string, body any) request {
	w := writeWithoutKey(method, path, body)
	w.key = rand.Text()
	w.hedgeDelay = leaderHedgeDelay
	return w
}

// writeWithoutKey returns a write that the server does not remember by a key.
func writeWithoutKey(method, path string, body any) request {
	return request{method: method, path: path, body: body, timeout: writeTimeout, kind: leaderCall}
}

// validated returns a call that checks the body of successful responses. A proxy may send an error
// with status 200. Without the check, the client would take it for an empty service or for renewed
// leases.
func validated[T any](r request, valid func(T) bool) Call[T] {
	r.validate = func(body any) bool { return valid(body.(T)) }
	return Call[T]{r}
}

// maxResponseSize is the limit for a response in bytes.
// The state of a large cluster is much smaller.
const maxResponseSize = 256 << 20

// Response is the response of a node to a [Call].
type Response[T any] struct {
	Body    T
	Created bool          // the write created an instance
	Index   uint64        // of the state that a read shows, or at which a write was committed
	Cluster string        // id of the node's cluster
	Age     time.Duration // of the state that a read shows; see [api.HeaderAge]
	Digest  string        // of a registration; see [api.HeaderDigest]
}

// untypedResponse is the response to a [request]. Its body is nil if the request has failed.
type untypedResponse Response[any]

// typed converts the response to a request from [untyped] back to the type of the call.
func typed[T any](r untypedResponse) Response[T] {
	var body T
	if r.Body != nil {
		body = r.Body.(T)
	}
	return Response[T]{Body: body, Created: r.Created, Index: r.Index, Cluster: r.Cluster, Age: r.Age, Digest: r.Digest}
}

func (r *untypedResponse) setHeader(h http.Header) {
	r.Index = indexOf(h)
	r.Cluster = h.Get(api.HeaderCluster)
	r.Digest = h.Get(api.HeaderDigest)
	if ms, err := strconv.ParseInt(h.Get(api.HeaderAge), 10, 64); err == nil {
		r.Age = time.Duration(ms) * time.Millisecond
	}
}

// indexOf returns 0 if the node has not joined a cluster.
func indexOf(h http.Header) uint64 {
	index, _ := strconv.ParseUint(h.Get(api.HeaderIndex), 10, 64)
	return index
}

// send sends a call to one node.
func send(ctx context.Context, c *Client, node *url.URL, call request) (untypedResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, c.tryTimeout(call))
	defer cancel()
	return exchange(ctx, c, node, call)
}

// exchange is like send, but only ctx limits its time.
func exchange(ctx context.Context, c *Client, node *url.URL, call request) (untypedResponse, error) {
	var response untypedResponse
	header, err := c.roundTrip(ctx, node, call, func(result *http.Response) error {
		data, err := readBody(ctx, node, call, result)
		if err != nil {
			return err
		}
		body, err := call.decode(data)
		if err == nil && call.validate != nil && !call.validate(body) {
			err = fmt.Errorf("unexpected content: %.80q", data)
		}
		if err != nil {
			err = fmt.Errorf("invalid response from %s (is it a Muster node?): %w", node, err)
			return withUnknownOutcome(call, err)
		}
		response.Body = body
		response.Created = result.StatusCode == http.StatusCreated
		return nil
	})
	response.setHeader(header)
	return response, err
}

func readError(ctx context.Context, node *url.URL, call request, response *http.Response) error {
	body, err := readBody(ctx, node, call, response)
	if err != nil {
		return err
	}
	problem := api.ParseProblem(response.StatusCode, body)
	if problem.Code != "" {
		return problem
	}
	if call.isRead() {
		problem.Outcome = ""
	}
	// The server of net/http sends this response before it has read the request.
	if strings.Contains(problem.Detail, "HTTP request to an HTTPS server") {
		return &notSentError{newPlainHTTPError()}
	}
	switch response.StatusCode {
	case http.StatusRequestEntityTooLarge:
		const advice = "raise the proxy's limit (client_max_body_size in nginx) or connect directly to a node"
		detail := fmt.Sprintf("proxy at %s rejected the request body as too large (HTTP 413); %s", node, advice)
		problem = api.NewProblem(api.CodeTooLarge, detail)
		problem.Outcome = api.NotApplied
		return problem
	case http.StatusBadGateway, http.StatusGatewayTimeout:
		return fmt.Errorf("proxy at %s received no response from an upstream node (HTTP %d): %w; "+
			"check the nodes and the proxy's timeout",
			node, response.StatusCode, problem)
	}
	return fmt.Errorf("unexpected response from %s (HTTP %d; is it a Muster node?): %w",
		node, response.StatusCode, problem)
}

func readBody(ctx context.Context, node *url.URL, call request, response *http.Response) ([]byte, error) {
	body, err := io.ReadAll(io.LimitReader(response.Body, maxResponseSize+1))
	if err != nil {
		return nil, noResponse(ctx, node, call, err)
	}
	if len(body) > maxResponseSize {
		return nil, withUnknownOutcome(call, newTooLargeError(body, maxResponseSize))
	}
	return body, nil
}

// noResponse returns the error of a call that was sent, but got no complete response.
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

// rootCause removes the parts of a transport error that only repeat the request.
func rootCause(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); errors.Is(cause, context.DeadlineExceeded) || errors.Is(cause, fault.ErrTimeout) {
		return fault.ErrTimeout
	}
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return errors.New("connection closed unexpectedly")
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno
	}
	if dns, ok := errors.AsType[*net.DNSError](err); ok {
		return errors.New(dns.Err)
	}
	if transport, ok := errors.AsType[*url.Error](err); ok {
		return explainTLS(transport.Err)
	}
	return err
}

// Failure is like [api.Failure], but returns "unreachable" if the request was not sent.
func Failure(err error) string {
	if is[*notSentError](err) && !errors.Is(err, context.Canceled) {
		return "unreachable"
	}
	return api.Failure(err)
}

// startTry starts the span of a request to one node, if ctx belongs to a trace.
// So heartbeats and watches have none.
func startTry(ctx context.Context, node *url.URL, call request) (context.Context, trace.Span) {
	parent := trace.SpanFromContext(ctx)
	if !parent.SpanContext().IsValid() {
		return ctx, span.None()
	}
	attributes := trace.WithAttributes(
		semconv.HTTPRequestMethodKey.String(call.method),
		semconv.ServerAddress(node.Hostname()),
	)
	tracer := parent.TracerProvider().Tracer(span.Scope)
	ctx, try := tracer.Start(ctx, call.method, trace.WithSpanKind(trace.SpanKindClient), attributes)
	if port, err := strconv.Atoi(node.Port()); err == nil {
		try.SetAttributes(semconv.ServerPort(port))
	}
	return ctx, try
}

// setTraceparent also names a span that is not sampled.
// Otherwise the node would start a trace of its own for a write.
func setTraceparent(ctx context.Context, header http.Header) {
	if try := trace.SpanFromContext(ctx); try.SpanContext().IsValid() {
		header.Set(span.Header, span.Traceparent(try))
	}
}
