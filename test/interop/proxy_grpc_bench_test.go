package interop

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
)

// maxUnaryRatio limits the CPU time of a unary call under load, as a multiple of Traefik's.
const maxUnaryRatio = 0.7

// textMessage is a message of gRPC with one string.
type textMessage = healthpb.HealthCheckRequest

// BenchmarkProxyGRPC is like [BenchmarkProxy] for gRPC. All callers of a proxy share one channel, as those of one
// application do.
func BenchmarkProxyGRPC(b *testing.B) {
	backends := []string{startEchoBackend(b), startEchoBackend(b)}
	all := &comparison{b: b}
	muster := all.add("Muster")(startProxy(b, startRegistryWith(b, "", backends)))
	all.addBaseline(backends)
	traefik := all.add("Traefik")(startTraefikWith(b, "h2c", backends))
	withoutHAProxy := *all // HAProxy 2.6 sometimes ends the connection during large messages.
	all.add("HAProxy")(startHAProxyWith(b, backends, "proto h2"))
	small, large := grpcLoads(b, all.contenders)
	all.run(small)
	all.print(small, traefik)
	withoutHAProxy.run(large)
	withoutHAProxy.print(large, traefik)

	if ratio := muster.ratio(traefik, small[0]); ratio > maxUnaryRatio {
		b.Errorf("%s: Muster needs %.2f times the CPU time of Traefik, want at most %.1f",
			small[0].name, ratio, maxUnaryRatio)
	}
}

// grpcLoads opens a channel to each proxy, and returns loads with small and with large messages that use it.
func grpcLoads(b *testing.B, contenders []*contender) (small, large []load) {
	channels := map[*contender]*grpc.ClientConn{}
	for _, c := range contenders {
		channel, err := grpc.NewClient("passthrough:///"+c.proxy, grpc.WithAuthority("backend"),
			grpc.WithTransportCredentials(insecure.NewCredentials()))
		must(b, err)
		b.Cleanup(func() { _ = channel.Close() })
		channels[c] = channel
	}
	type echoFunc = func(context.Context, *grpc.ClientConn, *textMessage) error
	calls := func(echo echoFunc, size int) func(*contender) func() error {
		message := &textMessage{Service: strings.Repeat("x", size)}
		return func(c *contender) func() error {
			return func() error { return echo(b.Context(), channels[c], message) }
		}
	}
	small = []load{
		{"unary", benchConnections, calls(echoOnce, 100)},
		{"unary, one caller", 1, calls(echoOnce, 100)},
		{"stream of 100 messages", benchConnections, calls(echoInStream, 100)},
	}
	return small, []load{{"unary with 1 MiB", 4, calls(echoOnce, 1<<20)}}
}

func echoOnce(ctx context.Context, channel *grpc.ClientConn, sent *textMessage) error {
	var received textMessage
	if err := channel.Invoke(ctx, "/bench.Echo/Once", sent, &received); err != nil {
		return err
	}
	return checkEcho(&received, sent)
}

// echoInStream sends a message 100 times, and waits for each echo.
func echoInStream(ctx context.Context, channel *grpc.ClientConn, sent *textMessage) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	bidirectional := &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}
	stream, err := channel.NewStream(ctx, bidirectional, "/bench.Echo/Each")
	if err != nil {
		return err
	}
	var received textMessage
	for range 100 {
		_ = stream.SendMsg(sent) // RecvMsg has the cause of an error.
		if err := stream.RecvMsg(&received); err != nil {
			return err
		}
	}
	return checkEcho(&received, sent)
}

func checkEcho(received, sent *textMessage) error {
	if got, want := received.GetService(), sent.GetService(); got != want {
		return fmt.Errorf("got %d bytes %.40q, want %d bytes %.40q", len(got), got, len(want), want)
	}
	return nil
}

// startEchoBackend returns the address of a gRPC server that sends each message back.
func startEchoBackend(b *testing.B) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(b, err)
	serveEcho(b, l)
	return l.Addr().String()
}

func serveEcho(b *testing.B, l net.Listener) {
	once := func(_ any, _ context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
		message := new(textMessage)
		return message, decode(message)
	}
	each := func(_ any, stream grpc.ServerStream) error {
		for message := new(textMessage); stream.RecvMsg(message) == nil; {
			if err := stream.SendMsg(message); err != nil {
				return err
			}
		}
		return nil
	}
	server := grpc.NewServer()
	server.RegisterService(&grpc.ServiceDesc{
		ServiceName: "bench.Echo",
		Methods:     []grpc.MethodDesc{{MethodName: "Once", Handler: once}},
		Streams:     []grpc.StreamDesc{{StreamName: "Each", Handler: each, ClientStreams: true, ServerStreams: true}},
	}, nil)
	go func() { _ = server.Serve(l) }()
	b.Cleanup(server.Stop)
}
