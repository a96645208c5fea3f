package grpcresolver

import (
	"time"

	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/lb"
)

// pushbackTrailer holds the time after which a server that is overloaded accepts a retry.
const pushbackTrailer = "grpc-retry-pushback-ms"

// resultOf returns what the end of a call says about the instance.
// The deadline is that of the caller, or zero.
func resultOf(info *balancer.DoneInfo, deadline time.Time) lb.Result {
	if !info.BytesSent { // For example, the caller has no credentials, or the connection broke and gRPC picks again.
		return lb.Neutral
	}
	switch status.Code(info.Err) {
	case codes.Canceled:
		return lb.Neutral
	case codes.ResourceExhausted:
		if !info.BytesReceived { // The request is too large for the client.
			return lb.Neutral
		}
		return lb.Rejected
	case codes.Unavailable:
		if len(info.Trailer[pushbackTrailer]) > 0 {
			return lb.Rejected
		}
		return lb.Failure
	case codes.DeadlineExceeded:
		if deadline.IsZero() || time.Now().Before(deadline) {
			return lb.ServerError // The server says that a deadline of its own has passed.
		}
		return lb.Expired
	case codes.Internal, codes.DataLoss,
		codes.Unknown,       // for example, the server panicked
		codes.Unimplemented: // Another process uses the address, or only newer instances have the method.
		return lb.ServerError
	default: // The code is OK, or says something about the request, for example NotFound.
		return lb.Success
	}
}
