package outcome

import (
	"errors"
	"net/http"
	"strconv"

	"github.com/musterhq/muster/internal/escape"
)

// OfResponse judges the status and the headers of a response.
func OfResponse(r *http.Response) Outcome {
	switch cause := causeOfStatus(r); cause {
	case Success:
		return OfFields(r.Header)
	case ClientError:
		return Outcome{Cause: cause}
	default:
		return Outcome{
			Cause:  cause,
			Err:    errors.New("instance responded with status " + escape.Line(r.Status)),
			Detail: "status " + strconv.Itoa(r.StatusCode),
		}
	}
}

func causeOfStatus(r *http.Response) Cause {
	switch r.StatusCode {
	case http.StatusTooManyRequests:
		return Overloaded
	case http.StatusServiceUnavailable:
		if r.Header.Get("Retry-After") != "" {
			return RetryLater
		}
		return Unavailable
	case http.StatusBadGateway, http.StatusGatewayTimeout:
		return Unavailable
	case http.StatusNotImplemented, http.StatusHTTPVersionNotSupported:
		return NotImplemented
	}
	switch {
	case r.StatusCode >= http.StatusInternalServerError:
		return ServerError
	case r.StatusCode >= http.StatusBadRequest:
		return ClientError
	default:
		return Success
	}
}

// OfFields judges the headers or trailers of a response with a successful status. gRPC has the
// status 200 even for errors. Its own is in the trailers, or in the headers if there is no message.
func OfFields(fields http.Header) Outcome {
	code := fields["Grpc-Status"]
	if len(code) == 0 {
		return Outcome{Cause: Success}
	}
	return OfGRPC(code[0], len(fields["Grpc-Retry-Pushback-Ms"]) > 0)
}

// grpcFailures has the codes of gRPC that are no error of the client.
var grpcFailures = map[string]struct {
	name  string
	cause Cause
}{
	"2":  {"UNKNOWN", ServerError}, // For example, the server has panicked.
	"4":  {"DEADLINE_EXCEEDED", ServerTimeout},
	"8":  {"RESOURCE_EXHAUSTED", Overloaded},
	"12": {"UNIMPLEMENTED", ServerError}, // Another process has the address, or the instance is too old.
	"13": {"INTERNAL", ServerError},
	"14": {"UNAVAILABLE", Unavailable},
	"15": {"DATA_LOSS", ServerError},
}

// OfGRPC judges a status code of gRPC, which is a decimal number. hasPushback says whether the
// server has named a time for a retry.
func OfGRPC(code string, hasPushback bool) Outcome {
	if code == "0" {
		return Outcome{Cause: Success}
	}
	failure, isFailure := grpcFailures[code]
	if !isFailure {
		return Outcome{Cause: ClientError}
	}
	if failure.cause == Unavailable && hasPushback {
		failure.cause = RetryLater
	}
	detail := "gRPC status " + failure.name
	return Outcome{Cause: failure.cause, Err: errors.New("instance responded with " + detail), Detail: detail}
}
