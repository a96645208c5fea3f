package grpcresolver_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/client/grpcresolver"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// method behaves alike at all instances.
type method struct {
	Name    string
	Code    codes.Code
	Latency time.Duration
}

// burst is a number of equal calls, one after the other.
type burst struct {
	Method               method
	Calls                int
	Timeout              time.Duration
	Mistake              string
	Stream, WaitForReady bool
}

var mistakes = []string{"metadata", "credentials", "too large", "no message", "canceled", "over quota"}

// brokenCredentials can't reach the server that issues tokens.
type brokenCredentials struct{}

func (brokenCredentials) RequireTransportSecurity() bool { return false }

func (brokenCredentials) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return nil, status.Error(codes.Unavailable, "no token")
}

// call makes one call of the burst and returns its response.
func (b burst) call(conn *grpc.ClientConn, id string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), b.Timeout)
	defer cancel()
	var request any = wrapperspb.String(id)
	opts := []grpc.CallOption{grpc.WaitForReady(b.WaitForReady)}
	switch b.Mistake {
	case "metadata":
		ctx = metadata.AppendToOutgoingContext(ctx, "user", "\n")
	case "credentials":
		opts = append(opts, grpc.PerRPCCredentials(brokenCredentials{}))
	case "too large":
		opts = append(opts, grpc.MaxCallSendMsgSize(1))
	case "no message":
		request = id
	case "canceled":
		defer time.AfterFunc(5*time.Millisecond, cancel).Stop()
	case "over quota":
		ctx = metadata.AppendToOutgoingContext(ctx, "user", "greedy")
	}
	var reply wrapperspb.StringValue
	if !b.Stream {
		err := conn.Invoke(ctx, b.Method.Name, request, &reply, opts...)
		return reply.GetValue(), err
	}
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, b.Method.Name, opts...)
	if err == nil {
		err = stream.SendMsg(request)
	}
	for err == nil { // io.EOF is the regular end.
		err = stream.RecvMsg(&reply)
	}
	return reply.GetValue(), err
}

// serveMethods returns a handler that counts the requests that it gets for a second time.
func serveMethods(methods map[string]method, repeated *atomic.Int64) grpc.StreamHandler {
	var seen sync.Map
	return func(_ any, stream grpc.ServerStream) error {
		var request wrapperspb.StringValue
		if err := stream.RecvMsg(&request); err != nil {
			return err
		}
		if _, again := seen.LoadOrStore(request.GetValue(), true); again {
			repeated.Add(1)
		}
		if len(metadata.ValueFromIncomingContext(stream.Context(), "user")) > 0 {
			return status.Error(codes.ResourceExhausted, "over quota")
		}
		name, _ := grpc.MethodFromServerStream(stream)
		concurrent.Sleep(stream.Context(), methods[name].Latency)
		if err := stream.Context().Err(); err != nil {
			return status.FromContextError(err).Err()
		}
		if err := status.Error(methods[name].Code, name); err != nil {
			return err
		}
		return stream.SendMsg(wrapperspb.String(name + request.GetValue()))
	}
}

// responses runs the callers at the same time. It returns the responses by call, without the calls
// that time out at every instance.
func responses(conn *grpc.ClientConn, callers [][]burst) map[string]string {
	var mu sync.Mutex
	var wg sync.WaitGroup
	all := map[string]string{}
	for c, bursts := range callers {
		wg.Go(func() {
			for n, b := range bursts {
				for i := range b.Calls {
					id := fmt.Sprintf("caller %d, burst %d, call %d", c, n, i)
					reply, err := b.call(conn, id)
					if b.Method.Latency < b.Timeout {
						mu.Lock()
						all[id] = fmt.Sprint(reply, " ", err)
						mu.Unlock()
					}
				}
			}
		})
	}
	wg.Wait()
	return all
}

// TestSameResponsesAsPlainGRPC compares a connection to a service with a plain one to one of its instances.
func TestSameResponsesAsPlainGRPC(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var list []method
		methods := map[string]method{}
		for n := range 3 {
			m := method{
				Name: fmt.Sprint("/test.Service/Method", n),
				Code: rapid.OneOf(rapid.Just(codes.OK), rapid.Just(codes.Unavailable),
					rapid.Map(rapid.Uint32Max(16), toCode)).Draw(t, "code"),
				Latency: rapid.SampledFrom([]time.Duration{
					0, 10 * time.Millisecond, 3 * time.Second, 40 * time.Second,
				}).Draw(t, "latency"),
			}
			list, methods[m.Name] = append(list, m), m
		}
		bursts := rapid.SliceOfN(rapid.Custom(func(t *rapid.T) burst {
			return burst{
				Method: rapid.SampledFrom(list).Draw(t, "method"),
				Calls:  rapid.SampledFrom([]int{1, 12, 35}).Draw(t, "calls"),
				Timeout: rapid.SampledFrom([]time.Duration{
					time.Minute, 4 * time.Second, 2 * time.Second, time.Millisecond,
				}).Draw(t, "timeout"),
				Mistake: rapid.OneOf(rapid.Just(""), rapid.SampledFrom(mistakes)).Draw(t, "mistake"),
				Stream:  rapid.Bool().Draw(t, "stream"), WaitForReady: rapid.Bool().Draw(t, "wait"),
			}
		}), 1, 5)
		callers := rapid.SliceOfN(bursts, 1, 4).Draw(t, "callers")
		instances := rapid.IntRange(1, 3).Draw(t, "instances")
		rapid.SyncTest(t, func(t *rapid.T) {
			var repeated atomic.Int64
			s := grpc.NewServer(grpc.UnknownServiceHandler(serveMethods(methods, &repeated)),
				grpc.WaitForHandlers(true))
			defer s.Stop()
			reg := registry.New()
			var last *server
			for n := range instances {
				listener := network.Listen()
				go func() { _ = s.Serve(listener) }()
				last = &server{id: fmt.Sprint(n), address: listener.Addr().String()}
				if _, err := reg.Register(last.instance()); err != nil {
					t.Fatal(err)
				}
			}
			run := func(target string, opts ...grpc.DialOption) map[string]string {
				conn, err := grpc.NewClient(target,
					append(opts, inMemory, grpc.WithTransportCredentials(insecure.NewCredentials()))...)
				if err != nil {
					t.Fatal(err)
				}
				defer conn.Close()
				return responses(conn, callers)
			}
			opts, err := grpcresolver.DialOptions(lb.Local(reg))
			if err != nil {
				t.Fatal(err)
			}
			got := run("muster:///payments", opts...)
			if n := repeated.Load(); n > 0 {
				t.Fatalf("%d requests were handled twice, want none", n)
			}
			for id, want := range run("passthrough:///" + last.address) {
				if got[id] != want {
					t.Fatalf("%s: got %q, want %q", id, got[id], want)
				}
			}
		})
	})
}

func toCode(n uint32) codes.Code { return codes.Code(n) }
