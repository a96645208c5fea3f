package probe

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"strconv"

	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/proto"
)

const (
	grpcMethod       = "/grpc.health.v1.Health/Check"
	grpcMessageStart = 5 // bytes before a message: whether it is compressed, and its length
)

// probeGRPC calls the gRPC health service. A unary call is a single HTTP/2 request, so that gRPC
// checks share the connection handling and the errors of HTTP checks.
//
// Each check uses a new connection, because HTTP/2 would keep a connection that no longer responds.
func (p *Prober) probeGRPC(ctx context.Context, t *Target) (Result, error) {
	message, err := proto.Marshal(&healthpb.HealthCheckRequest{Service: t.Check.GRPCService})
	if err != nil {
		return Result{}, err
	}
	body := binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message)))
	body = append(body, message...)
	header := http.Header{
		"Content-Type": {"application/grpc"},
		"Te":           {"trailers"},
		"User-Agent":   {p.config.UserAgent},
	}

	to, _ := t.url(grpcMethod) // The path is valid.
	response, err := p.roundTrip(ctx, t, http.MethodPost, to, header, bytes.NewReader(body))
	if err != nil {
		return Result{}, err
	}
	defer func() { _ = response.Body.Close() }()
	received, err := io.ReadAll(io.LimitReader(response.Body, maxBody))
	if err != nil {
		return Result{}, err
	}

	// A response without a message has the status in its header.
	status := cmp.Or(response.Trailer.Get("Grpc-Status"), response.Header.Get("Grpc-Status"))
	code, err := strconv.Atoi(status)
	if err != nil {
		return Result{Outcome: Failed, Output: "not a gRPC server"}, nil
	}
	return evaluateGRPC(codes.Code(code), received, t), nil
}

func evaluateGRPC(code codes.Code, received []byte, t *Target) Result {
	switch code {
	case codes.OK:
	case codes.Unimplemented:
		return Result{Outcome: Failed, Output: "the server does not implement grpc.health.v1.Health"}
	case codes.NotFound:
		return Result{Outcome: Failed, Output: fmt.Sprintf("unknown service %q", t.Check.GRPCService)}
	default:
		return Result{Outcome: Failed, Output: fmt.Sprintf("gRPC error %s", code)}
	}

	var response healthpb.HealthCheckResponse
	if len(received) < grpcMessageStart || proto.Unmarshal(received[grpcMessageStart:], &response) != nil {
		return Result{Outcome: Failed, Output: "invalid response"}
	}
	if response.Status != healthpb.HealthCheckResponse_SERVING {
		return Result{Outcome: Failed, Output: response.Status.String()}
	}
	return Result{Outcome: Passed, Output: "SERVING"}
}
