package proxy

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"maps"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
	"pgregory.net/rapid"
)

// grpcInstance starts and registers an instance of payments with gRPC's health service.
func (f *fixture) grpcInstance(id string, options ...grpc.ServerOption) *health.Server {
	l, server, service := listen(f.T, "127.0.0.1:0"), grpc.NewServer(options...), health.NewServer()
	healthpb.RegisterHealthServer(server, service)
	go func() { _ = server.Serve(l) }()
	f.Cleanup(server.Stop)
	f.register("payments", id, portOf(l))
	return service
}

func (f *fixture) grpcClient(service string) (context.Context, healthpb.HealthClient) {
	ctx, conn := f.grpcConn(service)
	return ctx, healthpb.NewHealthClient(conn)
}

func (f *fixture) grpcConn(service string) (context.Context, *grpc.ClientConn) {
	conn, err := grpc.NewClient("passthrough:///"+f.address, grpc.WithAuthority(service),
		grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(f.T, err)
	ctx, cancel := context.WithTimeout(f.Context(), waitLimit)
	f.Cleanup(func() { cancel(); _ = conn.Close() })
	return ctx, conn
}

func TestGRPC(t *testing.T) {
	f := newFixture(t)
	service := f.grpcInstance("p1")
	ctx, c := f.grpcClient("payments")

	_, err := c.Check(ctx, &healthpb.HealthCheckRequest{})
	must(t, err)
	if _, err := c.Check(ctx, &healthpb.HealthCheckRequest{Service: "other"}); status.Code(err) != codes.NotFound {
		t.Errorf("got %v, want the instance's NotFound", err)
	}
	stream, err := c.Watch(ctx, &healthpb.HealthCheckRequest{})
	must(t, err)
	for _, want := range []string{"SERVING", "NOT_SERVING"} {
		if got, err := stream.Recv(); got.GetStatus().String() != want {
			t.Fatalf("the stream has %v and the error %v, want %s", got, err, want)
		}
		service.Shutdown()
	}

	_, c = f.grpcClient("orders")
	_, err = c.Check(ctx, &healthpb.HealthCheckRequest{})
	if s := status.Convert(err); s.Code() != codes.Unavailable ||
		!strings.HasPrefix(s.Message(), "muster proxy: service not found: no instance of orders") {
		t.Errorf("got %v, want Unavailable with the cause", err)
	}
}

func TestGRPCCallsOfOneConnectionAvoidAFailingInstance(t *testing.T) {
	for _, place := range []string{"headers", "trailers"} {
		t.Run(place, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			f.grpcInstance("good",
				grpc.UnaryInterceptor(
					func(ctx context.Context, r any, _ *grpc.UnaryServerInfo, h grpc.UnaryHandler) (any, error) {
						time.Sleep(3 * time.Millisecond) // its work, which the other instance does not do
						return h(ctx, r)
					}))
			f.grpcInstance("bad",
				grpc.UnaryInterceptor(
					func(ctx context.Context, _ any, _ *grpc.UnaryServerInfo, _ grpc.UnaryHandler) (any, error) {
						if place == "trailers" {
							_ = grpc.SendHeader(ctx, nil)
						}
						return nil, status.Error(codes.Unavailable, "no database")
					}))
			ctx, c := f.grpcClient("payments")
			failed := 0
			for range 300 {
				if _, err := c.Check(ctx, &healthpb.HealthCheckRequest{}); err != nil {
					failed++
				}
			}
			if failed == 0 || failed > 30 {
				t.Errorf("%d of 300 calls failed, want a few at the beginning", failed)
			}
		})
	}
}

// openGRPC starts a call with a plain client of HTTP/2, which shows the status of HTTP too.
func (f *fixture) openGRPC(body io.Reader) *http.Response {
	transport := &http.Transport{Protocols: new(http.Protocols)}
	transport.Protocols.SetUnencryptedHTTP2(true)
	r := f.request(http.MethodPost, "http://"+f.address, body)
	r.Host, r.Header["Content-Type"] = "payments", []string{"application/grpc"}
	return f.openWith(transport, r)
}

func TestGRPCStatusOfABrokenCall(t *testing.T) {
	const message = "\x00\x00\x00\x00\x02ab"
	for _, test := range []struct {
		sent, received string
		reset          http2.ErrCode // 0 if the connection is lost
		status         string
	}{
		{"", "", 0, "14"},
		{message + message[:6], message, 0, "14"},
		{message, message, http2.ErrCodeCancel, "1"},
		{"", "", http2.ErrCodeInternal, "13"},
	} {
		f := newFixture(t)
		f.register("payments", "p1", serveTCP(t, func(conn *net.TCPConn) {
			_, _ = io.CopyN(io.Discard, conn, int64(len(http2.ClientPreface)))
			framer := http2.NewFramer(conn, conn)
			for frame, err := framer.ReadFrame(); err == nil && frame.Header().Type != http2.FrameHeaders; {
				frame, err = framer.ReadFrame()
			}
			if _ = framer.WriteSettings(); test.sent != "" {
				_ = framer.WriteHeaders(fields{}.with(":status", 200).with("content-type", "application/grpc").
					frame(false))
				_ = framer.WriteData(1, false, []byte(test.sent))
			}
			if test.reset != 0 {
				_ = framer.WriteRSTStream(1, test.reset)
			} else {
				_ = conn.CloseWrite()
			}
			_, _ = io.Copy(io.Discard, conn)
		}))
		silent, _ := io.Pipe() // The caller of a bidirectional stream may send nothing for a long time.
		got := f.read(f.openGRPC(silent))
		maps.Copy(got.Header, got.Trailer)
		if got.StatusCode != http.StatusOK || got.body != test.received ||
			got.Header.Get("Grpc-Status") != test.status ||
			!strings.Contains(got.Header.Get("Grpc-Message"), "instance p1") {
			t.Errorf("%+v: got %s, %q and %v", test, got.Status, got.body, got.Header)
		}
	}
}

// However a body arrives, all of it is passed on.
// If it breaks off, only whole messages are, and the beginning of a huge one.
func TestGRPCBodyPassesWholeMessages(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var sent []byte
		for _, length := range rapid.SliceOfN(rapid.IntRange(0, 20), 0, 4).Draw(t, "lengths") {
			sent = append(binary.BigEndian.AppendUint32(append(sent, 0), uint32(length)),
				bytes.Repeat([]byte{0xff}, length)...)
		}
		const huge = "\x00\x01\x00\x00\x00a"
		last, end := oneOf(t, "last", "", "\x00\x00", "\x00\x00\x00\x00\x09abc", huge),
			oneOf(t, "end", io.EOF, io.ErrUnexpectedEOF)
		want := string(sent)
		if errors.Is(end, io.EOF) || last == huge {
			want += last
		}
		body := &grpcBody{
			ReadCloser:  io.NopCloser(io.MultiReader(strings.NewReader(string(sent)+last), iotest.ErrReader(end))),
			response:    new(http.Response),
			statusAfter: httpPort{}.grpcStatus,
		}
		var got strings.Builder
		if _, err := io.CopyBuffer(&got, body, make([]byte, rapid.IntRange(1, 64).Draw(t, "buffer"))); err != nil ||
			got.String() != want {
			t.Errorf("got %q and %v, want %q", got.String(), err, want)
		}
	})
}

func TestGRPCCallDoesNotWaitForOtherStreams(t *testing.T) {
	f := newFixture(t)
	f.grpcInstance("p1", grpc.StaticStreamWindowSize(1<<16),
		grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
			_ = stream.SendHeader(nil)
			<-stream.Context().Done()
			return nil
		}))
	ctx, conn := f.grpcConn("payments")
	upload := &healthpb.HealthCheckRequest{Service: strings.Repeat("x", 1<<20)}
	for n := range 300 {
		stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true}, "/test.Test/Unread")
		must(t, err)
		if n < 20 {
			must(t, stream.SendMsg(upload))
			_, err = stream.Header()
			must(t, err)
		}
	}
	_, err := healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{})
	must(t, err)
}

func TestCanceledUploadsLeaveTheGRPCChannelOpen(t *testing.T) {
	f := newFixture(t)
	service := f.grpcInstance("p1", grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		for stream.RecvMsg(new(healthpb.HealthCheckRequest)) == nil {
		}
		return nil
	}))
	ctx, conn := f.grpcConn("payments")
	watch, err := healthpb.NewHealthClient(conn).Watch(ctx, &healthpb.HealthCheckRequest{})
	must(t, err)
	_, err = watch.Recv()
	must(t, err)
	upload := &healthpb.HealthCheckRequest{Service: flood[:100_000]}
	for range 100 {
		uploading, cancel := context.WithCancel(ctx)
		stream, err := conn.NewStream(uploading, &grpc.StreamDesc{ClientStreams: true}, "/test.Test/Upload")
		must(t, err)
		must(t, errors.Join(stream.SendMsg(upload), stream.SendMsg(upload), stream.SendMsg(upload)))
		cancel()
	}
	service.Shutdown()
	_, err = watch.Recv()
	must(t, err)
}
