package proxy

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/codes"

	"github.com/musterhq/muster/client/mesh"
	"github.com/musterhq/muster/internal/client/outcome"
)

// The flow control windows of an HTTP/2 stream, in bytes. They bound the memory for a stream that
// its receiver does not read. The caller is usually on this machine, so a small window does not
// slow it down.
const (
	requestWindow  = 128 << 10
	responseWindow = 1 << 20
)

// http2Config returns settings like those of a gRPC channel: any number of streams, and only their
// own windows hold data back. With a small window for the connection, one stream that is not read
// would stop all others.
func http2Config(streamWindow int) *http.HTTP2Config {
	return &http.HTTP2Config{
		MaxConcurrentStreams:          math.MaxInt32,
		MaxReceiveBufferPerConnection: 1 << 30, // Half of the maximum, because net/http can give bytes back twice.
		MaxReceiveBufferPerStream:     streamWindow,
	}
}

// isGRPC reports whether a request or response is one of gRPC. gRPC-Web is not.
func isGRPC(protoMajor int, header http.Header) bool {
	rest, ok := strings.CutPrefix(header.Get("Content-Type"), "application/grpc")
	hasContentType := ok && !strings.HasPrefix(rest, "-")
	return protoMajor == 2 && hasContentType
}

// grpcStatus returns the status that a client would report if it met an error itself. The codes for
// the reset of a stream are from "gRPC over HTTP2", section "Errors".
func (port httpPort) grpcStatus(err error) http.Header {
	code := codes.Unavailable
	if errors.Is(err, mesh.ErrPolicyTimeout) {
		code = codes.DeadlineExceeded
	}
	if errors.Is(err, mesh.ErrRefused) {
		code = codes.PermissionDenied
	}
	if reset, ok := errors.AsType[http2.StreamError](err); ok {
		switch reset.Code {
		case http2.ErrCodeRefusedStream:
		case http2.ErrCodeCancel:
			code = codes.Canceled
		case http2.ErrCodeEnhanceYourCalm:
			code = codes.ResourceExhausted
		case http2.ErrCodeInadequateSecurity:
			code = codes.PermissionDenied
		default:
			code = codes.Internal
		}
	}
	message := strings.ReplaceAll(forHeader(port.errorText(err)), "%", "%25")
	return http.Header{"Grpc-Status": {strconv.Itoa(int(code))}, "Grpc-Message": {strings.TrimSpace(message)}}
}

const (
	// messagePrefix is the length of what precedes a message: a flag, and its length in four bytes.
	messagePrefix = 5

	// maxHeldMessage is the length of the largest message that clients of gRPC accept by default.
	// Larger ones are streamed.
	maxHeldMessage = 4 << 20
)

// grpcBody is the body of a response. If it breaks off, it ends with a status instead of an error.
// It returns only whole messages, because clients report INTERNAL for a part of one, whatever the
// status is.
type grpcBody struct {
	io.ReadCloser
	response    *http.Response
	statusAfter func(error) http.Header // returns the trailers for a body that has broken off

	held  *bytes.Buffer // nil while nothing is held
	ready int64         // how many bytes may be returned; more than are held if a message is streamed
	ended bool
}

var heldBuffers = sync.Pool{New: func() any { return new(bytes.Buffer) }}

func (b *grpcBody) Read(p []byte) (int, error) {
	for b.ready == 0 || b.held == nil {
		if b.ended {
			return 0, io.EOF
		}
		b.receive(p)
		b.releaseIfEmpty()
	}
	n, _ := b.held.Read(p[:min(int64(len(p)), b.ready)])
	b.ready -= int64(n)
	b.releaseIfEmpty()
	return n, nil
}

// releaseIfEmpty returns the buffer to the pool. The next message may take hours, or never come.
func (b *grpcBody) releaseIfEmpty() {
	if b.held.Len() == 0 {
		heldBuffers.Put(b.held)
		b.held = nil
	}
}

// receive reads once from the instance.
func (b *grpcBody) receive(scratch []byte) {
	n, err := b.ReadCloser.Read(scratch)
	if b.held == nil {
		b.held = heldBuffers.Get().(*bytes.Buffer)
	}
	b.held.Write(scratch[:n])
	held := int64(b.held.Len())
	for b.ready+messagePrefix <= held {
		length := int64(binary.BigEndian.Uint32(b.held.Bytes()[b.ready+1:]))
		end := b.ready + messagePrefix + length
		if end > held && length <= maxHeldMessage {
			break
		}
		b.ready = end
	}
	b.ended = err != nil
	if errors.Is(err, io.EOF) {
		b.ready = held
	} else if err != nil {
		b.response.Trailer = b.statusAfter(err)
	}
}

// grpcStatusAfter returns the status for a response body that has broken off.
func (c *call) grpcStatusAfter(cause error) http.Header {
	instance := c.forMesh.Instance // HTTP/2 never goes to another host.
	err := fmt.Errorf("response from instance %s of %s was interrupted: %w", instance.ID, instance.Service, cause)
	c.logInterruptedResponse(err)
	return c.caller.port.grpcStatus(outcome.OfRoundTrip(err).AsError())
}
