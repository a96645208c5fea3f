package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/fault"
)

// maxResponseSize is the limit for a response in bytes. The state of a large cluster is much smaller.
const maxResponseSize = 256 << 20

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

// rootCause removes the parts of a transport error that only repeat the request.
func rootCause(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); errors.Is(cause, context.DeadlineExceeded) || errors.Is(cause, fault.ErrTimeout) {
		return fault.ErrTimeout
	}
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return errors.New("the connection was closed")
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno
	}
	if dns, ok := errors.AsType[*net.DNSError](err); ok {
		return errors.New(dns.Err)
	}
	if transport, ok := errors.AsType[*url.Error](err); ok {
		return transport.Err
	}
	return err
}
