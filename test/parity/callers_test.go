package parity

import (
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"strings"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/propagation"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/client/grpcresolver"
	"github.com/musterhq/muster/client/mesh"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/proxy"
)

// way is a way of calling a service.
type way string

const (
	viaMesh      way = "mesh"
	viaResolver  way = "grpcresolver"
	viaHTTPProxy way = "HTTP proxy"
	viaGRPCProxy way = "gRPC proxy"
)

var ways = []way{viaMesh, viaResolver, viaHTTPProxy, viaGRPCProxy}

func (w way) usesGRPC() bool  { return w == viaResolver || w == viaGRPCProxy }
func (w way) usesProxy() bool { return w == viaHTTPProxy || w == viaGRPCProxy }

// caller calls one service in one way.
type caller interface {
	// call returns the ID of the instance that has responded. With both protocols, the error is a
	// gRPC status.
	call(ctx context.Context, r request) (instance string, err error)

	// measure returns the current value of a metric for the service.
	measure(m metric) float64
}

// The paths of requests are also gRPC method names, so that one policy fits both protocols.
const (
	pathReserve = "/stock.Stock/Reserve"
	pathCount   = "/stock.Stock/Count"
)

// request is a POST or a gRPC call.
type request struct {
	path      string // pathReserve by default
	header    map[string]string
	key, zone string // for the context of the call
	stream    bool
}

// settings configure a caller. The zero value has the defaults.
type settings struct {
	host           string // the name of the service by default
	strategy, zone string
}

// newCaller returns a caller that has its own client, and has not made a call yet.
func (s *service) newCaller(with settings) caller {
	with.host = cmp.Or(with.host, s.name)
	switch s.way {
	case viaMesh:
		return newMeshCaller(s, with)
	case viaResolver:
		return newResolverCaller(s, with)
	case viaHTTPProxy:
		return newHTTPProxyCaller(s, with)
	default:
		return newGRPCProxyCaller(s, with)
	}
}

type meshCaller struct {
	sdkMetrics
	transport *mesh.Transport
	host      string
}

func newMeshCaller(s *service, with settings) caller {
	var options []mesh.Option
	if with.strategy != "" {
		options = append(options, mesh.WithStrategy(with.strategy))
	}
	if with.zone != "" {
		options = append(options, mesh.WithBalancer(lb.WithZone(with.zone)))
	}
	transport := mesh.NewTransport(s.registry.Client(), options...)
	s.Cleanup(func() { _ = transport.Close() })
	return meshCaller{sdkMetrics{s}, transport, with.host}
}

func (c meshCaller) call(ctx context.Context, r request) (string, error) {
	if r.key != "" {
		ctx = mesh.WithKey(ctx, r.key)
	}
	if r.zone != "" {
		ctx = mesh.WithZone(ctx, r.zone)
	}
	return callHTTP(ctx, c.transport, c.host, r)
}

type resolverCaller struct {
	sdkMetrics
	conn *grpc.ClientConn
}

func newResolverCaller(s *service, with settings) caller {
	var options []grpcresolver.Option
	if with.strategy != "" {
		options = append(options, grpcresolver.WithStrategy(with.strategy))
	}
	if with.zone != "" {
		options = append(options, grpcresolver.WithBalancer(lb.WithZone(with.zone)))
	}
	dialing, err := grpcresolver.DialOptions(s.registry.Client(), options...)
	s.must(err)
	return resolverCaller{sdkMetrics{s}, s.dialGRPC("muster:///"+with.host, dialing...)}
}

func (c resolverCaller) call(ctx context.Context, r request) (string, error) {
	if r.key != "" {
		ctx = grpcresolver.WithKey(ctx, r.key)
	}
	if r.zone != "" {
		ctx = grpcresolver.WithZone(ctx, r.zone)
	}
	return callGRPC(ctx, c.conn, r)
}

type httpProxyCaller struct {
	proxyMetrics
	transport *http.Transport
	host      string
}

func newHTTPProxyCaller(s *service, with settings) caller {
	address := s.startProxy(with)
	transport := &http.Transport{Proxy: http.ProxyURL(&url.URL{Scheme: "http", Host: address})}
	s.Cleanup(transport.CloseIdleConnections)
	return httpProxyCaller{proxyMetrics{s, address}, transport, with.host}
}

func (c httpProxyCaller) call(ctx context.Context, r request) (string, error) {
	return callHTTP(ctx, c.transport, c.host, withTraceHeaders(ctx, r))
}

type grpcProxyCaller struct {
	proxyMetrics
	conn *grpc.ClientConn
}

func newGRPCProxyCaller(s *service, with settings) caller {
	address := s.startProxy(with)
	conn := s.dialGRPC("passthrough:///"+address, grpc.WithAuthority(with.host))
	return grpcProxyCaller{proxyMetrics{s, address}, conn}
}

func (c grpcProxyCaller) call(ctx context.Context, r request) (string, error) {
	return callGRPC(ctx, c.conn, withTraceHeaders(ctx, r))
}

// startProxy starts a proxy, and returns its address.
func (s *service) startProxy(with settings) string {
	listener := s.listen()
	p, err := proxy.Start(proxy.Config{
		Client: s.registry.Client(), HTTP: listener.(*net.TCPListener), Tracers: otel.GetTracerProvider(),
		Strategy: with.strategy, Zone: with.zone,
	})
	s.must(err)
	s.Cleanup(func() { _ = p.Close(s.Context()) }) // The context has ended, so this does not wait.
	return listener.Addr().String()
}

// withTraceHeaders does what the guide asks of an application behind the proxy.
func withTraceHeaders(ctx context.Context, r request) request {
	header := propagation.MapCarrier{}
	maps.Copy(header, r.header)
	propagation.TraceContext{}.Inject(ctx, header)
	r.header = header
	return r
}

func (s *service) dialGRPC(target string, options ...grpc.DialOption) *grpc.ClientConn {
	options = append(options, grpc.WithTransportCredentials(insecure.NewCredentials()))
	conn, err := grpc.NewClient(target, options...)
	s.must(err)
	s.Cleanup(func() { _ = conn.Close() })
	return conn
}

func callGRPC(ctx context.Context, conn *grpc.ClientConn, r request) (string, error) {
	ctx = metadata.NewOutgoingContext(ctx, metadata.New(r.header))
	path, instance := cmp.Or(r.path, pathReserve), new(wrapperspb.StringValue)
	if !r.stream {
		err := conn.Invoke(ctx, path, new(emptypb.Empty), instance)
		return instance.GetValue(), err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, path)
	if err != nil {
		return "", err
	}
	_ = stream.SendMsg(new(emptypb.Empty)) // RecvMsg returns the status of a stream that has failed.
	_ = stream.CloseSend()
	err = stream.RecvMsg(instance)
	return instance.GetValue(), err
}

// httpStatuses has the HTTP status that corresponds to each gRPC code in this test.
var httpStatuses = map[codes.Code]int{
	codes.OK:                http.StatusOK,
	codes.ResourceExhausted: http.StatusTooManyRequests,
	codes.Internal:          http.StatusInternalServerError,
	codes.Unavailable:       http.StatusServiceUnavailable,
	codes.DeadlineExceeded:  http.StatusGatewayTimeout,
}

func callHTTP(ctx context.Context, transport http.RoundTripper, host string, r request) (string, error) {
	target := "http://" + host + cmp.Or(r.path, pathReserve)
	post, err := http.NewRequestWithContext(ctx, http.MethodPost, target, strings.NewReader("2 items"))
	if err != nil {
		return "", err
	}
	for name, value := range r.header {
		post.Header.Set(name, value)
	}
	if r.stream {
		post.Header.Set("Accept", "text/event-stream")
	}
	response, err := transport.RoundTrip(post)
	if err != nil {
		return "", status.Error(codeOfError(err), err.Error())
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return "", status.Error(codeOfError(err), err.Error())
	}
	if response.StatusCode != http.StatusOK {
		return "", status.Errorf(codeOfStatus(response.StatusCode), "%s: %s", response.Status, body)
	}
	return string(body), nil
}

func codeOfError(err error) codes.Code {
	switch {
	case errors.Is(err, context.Canceled):
		return codes.Canceled
	case errors.Is(err, mesh.ErrPolicyTimeout), errors.Is(err, context.DeadlineExceeded):
		return codes.DeadlineExceeded
	default:
		return codes.Unavailable
	}
}

func codeOfStatus(httpStatus int) codes.Code {
	if httpStatus == http.StatusBadGateway {
		return codes.Unavailable
	}
	for code, s := range httpStatuses {
		if s == httpStatus {
			return code
		}
	}
	return codes.Unknown
}
