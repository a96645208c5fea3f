package proxy

import (
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
)

// resetConn is a connection whose writer is the first to learn of a reset.
type resetConn struct{ net.Conn }

func (resetConn) Write([]byte) (int, error) { return 0, syscall.ECONNRESET }

// Otherwise the first request would count as sent, and could not go to another instance.
func TestHTTP2DialFailsIfThePrefaceIsNotSent(t *testing.T) {
	settings := &http.Transport{Protocols: new(http.Protocols)}
	settings.Protocols.SetUnencryptedHTTP2(true)
	near, far := net.Pipe()
	must(t, far.SetDeadline(time.Now().Add(waitLimit)))
	if _, err := http2ConnsWith(settings)(t.Context(), resetConn{near}); !errors.Is(err, syscall.ECONNRESET) {
		t.Fatalf("got %v, want the error of the write", err)
	}
	if _, err := far.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("the instance has read the error %v, want a closed connection", err)
	}
}

// Requests can be waiting in a batch when the instance sends GOAWAY.
func TestGRPCCallsAreHandledOnceWhileInstancesReplaceTheirConnections(t *testing.T) {
	f := newFixture(t)
	var handled atomic.Int64
	for _, id := range []string{"p1", "p2"} {
		f.grpcInstance(id, grpc.KeepaliveParams(keepalive.ServerParameters{MaxConnectionAge: 50 * time.Millisecond}),
			grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
				message := new(healthpb.HealthCheckRequest)
				if err := stream.RecvMsg(message); err != nil {
					return err
				}
				handled.Add(1)
				return stream.SendMsg(message)
			}))
	}
	ctx, conn := f.grpcConn("payments")
	const callers, calls = 8, 150
	var running sync.WaitGroup
	for range callers {
		running.Go(func() {
			for n := range calls {
				sent := &healthpb.HealthCheckRequest{Service: strings.Repeat("x", n)}
				var echo healthpb.HealthCheckRequest
				if err := conn.Invoke(ctx, "/test.Test/Echo", sent, &echo); err != nil || len(echo.GetService()) != n {
					t.Errorf("got %d bytes and the error %v, want %d bytes", len(echo.GetService()), err, n)
					return
				}
			}
		})
	}
	running.Wait()
	if got := handled.Load(); got != callers*calls {
		t.Errorf("the instances have handled %d calls, want %d", got, callers*calls)
	}
}
