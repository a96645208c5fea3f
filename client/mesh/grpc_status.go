package mesh

import "net/http"

// grpcStatusHeader is in the trailers of a response of gRPC, or in its headers if the response has no messages.
const grpcStatusHeader = "Grpc-Status"

// statusOf returns the status by which a response is judged. gRPC has the status 200 even for errors. If only that counted, an
// instance that fails at once would look like the fastest one, and get all calls.
func statusOf(r *http.Response) int {
	if r.StatusCode != http.StatusOK {
		return r.StatusCode
	}
	return grpcStatus(r.Header)
}

// grpcStatus translates the codes of gRPC that say something about the instance, as package grpcresolver judges them. It returns
// 200 for all others.
func grpcStatus(h http.Header) int {
	switch h.Get(grpcStatusHeader) {
	case "14": // UNAVAILABLE
		return http.StatusServiceUnavailable
	case "8": // RESOURCE_EXHAUSTED
		return http.StatusTooManyRequests
	case "2", "12", "13", "15": // UNKNOWN, UNIMPLEMENTED, INTERNAL, DATA_LOSS
		return http.StatusInternalServerError
	default:
		return http.StatusOK
	}
}

func grpcError(h http.Header) error { return statusError(h.Get(grpcStatusHeader) + " of gRPC") }
