package grpcresolver

import (
	"testing"
	"time"

	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/lb"
)

func TestResultOfStatus(t *testing.T) {
	for code, want := range map[codes.Code]lb.Result{
		codes.Canceled: lb.Neutral, codes.ResourceExhausted: lb.Rejected,
		codes.Unavailable: lb.Failure, codes.DeadlineExceeded: lb.ServerError, codes.Internal: lb.ServerError,
		codes.Unknown: lb.ServerError, codes.DataLoss: lb.ServerError, codes.Unimplemented: lb.ServerError,
		codes.NotFound: lb.Success, codes.InvalidArgument: lb.Success, codes.AlreadyExists: lb.Success,
		codes.PermissionDenied: lb.Success, codes.Unauthenticated: lb.Success, codes.FailedPrecondition: lb.Success,
		codes.Aborted: lb.Success, codes.OutOfRange: lb.Success,
	} {
		info := balancer.DoneInfo{Err: status.Error(code, "test"), BytesSent: true, BytesReceived: true}
		if got := resultOf(&info, time.Time{}); got != want {
			t.Errorf("%v: result %d, want %d", code, got, want)
		}
	}
	late := balancer.DoneInfo{Err: status.Error(codes.DeadlineExceeded, "test"), BytesSent: true}
	for want, deadline := range map[lb.Result]time.Time{lb.Expired: time.Now(), lb.ServerError: time.Now().Add(time.Hour)} {
		if got := resultOf(&late, deadline); got != want {
			t.Errorf("DeadlineExceeded %v before the deadline: result %d, want %d", time.Until(deadline), got, want)
		}
	}
	unavailable, pushback := status.Error(codes.Unavailable, "test"), metadata.Pairs("grpc-retry-pushback-ms", "500")
	for name, c := range map[string]struct {
		info balancer.DoneInfo
		want lb.Result
	}{
		"success":           {balancer.DoneInfo{BytesSent: true}, lb.Success},
		"not sent":          {balancer.DoneInfo{}, lb.Neutral},
		"no credentials":    {balancer.DoneInfo{Err: unavailable}, lb.Neutral},
		"request too large": {balancer.DoneInfo{Err: status.Error(codes.ResourceExhausted, "test"), BytesSent: true}, lb.Neutral},
		"broken connection": {balancer.DoneInfo{Err: unavailable, BytesSent: true}, lb.Failure},
		"pushback":          {balancer.DoneInfo{Err: unavailable, BytesSent: true, Trailer: pushback}, lb.Rejected},
	} {
		if got := resultOf(&c.info, time.Time{}); got != c.want {
			t.Errorf("%s: result %d, want %d", name, got, c.want)
		}
	}
}
