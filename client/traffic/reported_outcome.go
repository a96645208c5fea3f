package traffic

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"strconv"
	"syscall"

	"github.com/musterhq/muster/api"
)

// Outcome says how a try has ended. The zero value means that the try says nothing about the
// service, for example because it was canceled.
type Outcome struct {
	Result api.Result

	// Cause describes a failure. Everybody who may read the service sees it. So it is never the
	// text of an error, which can have the address of the caller or parts of a request.
	Cause string
}

// OutcomeOfStatus returns the outcome of a response with an HTTP status.
func OutcomeOfStatus(status int) Outcome {
	switch {
	case status >= http.StatusInternalServerError:
		return Outcome{api.ResultServerError, "status " + strconv.Itoa(status)}
	case status == http.StatusTooManyRequests:
		return Outcome{api.ResultOverloaded, "status 429"}
	case status >= http.StatusBadRequest:
		return Outcome{Result: api.ResultClientError}
	default:
		return Outcome{Result: api.ResultSuccess}
	}
}

// grpcOutcomes has the codes of gRPC that are no error of the client. The HTTP statuses are from
// google/rpc/code.proto.
var grpcOutcomes = map[string]Outcome{
	"0":  {Result: api.ResultSuccess},
	"2":  {api.ResultServerError, "gRPC status UNKNOWN"},
	"4":  {api.ResultTimeout, "gRPC status DEADLINE_EXCEEDED"},
	"8":  {api.ResultOverloaded, "gRPC status RESOURCE_EXHAUSTED"},
	"12": {api.ResultServerError, "gRPC status UNIMPLEMENTED"},
	"13": {api.ResultServerError, "gRPC status INTERNAL"},
	"14": {api.ResultServerError, "gRPC status UNAVAILABLE"},
	"15": {api.ResultServerError, "gRPC status DATA_LOSS"},
}

// OutcomeOfGRPC returns the outcome of a status of gRPC, which is a decimal number.
func OutcomeOfGRPC(code string) Outcome {
	return cmp.Or(grpcOutcomes[code], Outcome{Result: api.ResultClientError})
}

// OutcomeOfError returns the outcome of a try that has ended with an error, before or after it got
// a connection.
func OutcomeOfError(err error, connected bool) Outcome {
	netErr, _ := errors.AsType[net.Error](err)
	timedOut := errors.Is(err, context.DeadlineExceeded) || (netErr != nil && netErr.Timeout())
	errno, isErrno := errors.AsType[syscall.Errno](err)
	_, isDNS := errors.AsType[*net.DNSError](err)
	_, isCertificate := errors.AsType[*tls.CertificateVerificationError](err)
	switch {
	case timedOut && connected:
		return Outcome{api.ResultTimeout, "timeout"}
	case connected:
		return Outcome{api.ResultBroken, "connection broken"}
	case isDNS:
		return Outcome{api.ResultRefused, "DNS lookup failed"}
	case timedOut:
		return Outcome{api.ResultTimeout, "timeout while connecting"}
	case isCertificate:
		return Outcome{api.ResultRefused, "TLS certificate not accepted"}
	case isErrno:
		return Outcome{api.ResultRefused, errno.Error()} // such as "connection refused"
	default:
		return Outcome{api.ResultRefused, "no connection"}
	}
}
