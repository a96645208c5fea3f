package grpcresolver

import (
	"strconv"
	"time"

	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/client/outcome"
	"github.com/musterhq/muster/lb"
)

// pushbackTrailer holds the time after which a server that is overloaded accepts a retry.
const pushbackTrailer = "grpc-retry-pushback-ms"

// judge returns the outcome of a try. The deadline is that of the caller, or zero.
func judge(info *balancer.DoneInfo, start, deadline time.Time, isStream bool) outcome.Outcome {
	isLongStream := isStream && time.Since(start) >= lb.MinResponseWait
	code := status.Code(info.Err)
	o := outcome.OfGRPC(strconv.Itoa(int(code)), len(info.Trailer[pushbackTrailer]) > 0)
	o.Err = info.Err

	expired := code == codes.DeadlineExceeded && hasPassed(deadline)
	switch {
	case !info.BytesSent: // For example, the caller has no credentials, or the connection broke and gRPC picks again.
		o.Cause = outcome.InvalidRequest
	case code == codes.Canceled && isStream && info.BytesReceived: // The caller has read as much as it wanted.
		o = outcome.Outcome{Cause: outcome.Success}
	case code == codes.Canceled, expired && isLongStream:
		o.Cause = outcome.Canceled
	case expired:
		o.Cause = outcome.Deadline
	case code == codes.ResourceExhausted && !info.BytesReceived: // The request is too large for the client.
		o.Cause = outcome.InvalidRequest
	case o.Cause == outcome.Unavailable && isLongStream: // The restart of a server must open no breaker.
		o.Cause = outcome.BodyBroken
	}
	return o
}
