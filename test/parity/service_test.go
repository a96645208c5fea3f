package parity

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/client/grpcresolver"
	"github.com/musterhq/muster/client/mesh"
	"github.com/musterhq/muster/clienttest"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
)

// patience limits each wait. Only a test that fails reaches it.
const patience = time.Minute

// service is a service with its own registry. Its instances speak the protocol of one way.
type service struct {
	*testing.T
	way      way
	name     string
	registry *clienttest.Server
}

// services numbers the services. All share the global meter provider, so their names must differ.
var services atomic.Int64

func newService(t *testing.T, w way) *service {
	s := &service{T: t, way: w, name: fmt.Sprint("stock", services.Add(1)), registry: clienttest.NewServer()}
	t.Cleanup(s.registry.Close)
	return s
}

func (s *service) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *service) setPolicy(p registry.Policy) {
	p.Service = s.name
	s.registry.SetPolicy(p)
}

// call makes a call. It has no deadline, because that would hide a missing timeout.
func (s *service) call(c caller, r request) (instance string, err error) {
	ctx, cancel := context.WithCancel(s.Context())
	defer cancel()
	defer time.AfterFunc(patience, cancel).Stop()
	return c.call(ctx, r)
}

// requireInstance makes a call to which the instance with an ID must respond.
func (s *service) requireInstance(c caller, r request, want string) {
	s.Helper()
	if got, err := s.call(c, r); got != want {
		s.Fatalf("the call %+v went to %q with the error %v, want %q", r, got, err, want)
	}
}

// requireCode makes a call that must end with a code.
func (s *service) requireCode(c caller, r request, want codes.Code) {
	s.Helper()
	if _, err := s.call(c, r); status.Code(err) != want {
		s.Fatalf("the call %+v returned the error %v, want the code %s", r, err, want)
	}
}

// handler handles a try.
type handler func(context.Context, *instance) codes.Code

func respond(code codes.Code) handler { return respondAfter(0, code) }

func respondAfter(delay time.Duration, code codes.Code) handler {
	return func(ctx context.Context, _ *instance) codes.Code {
		concurrent.Sleep(ctx, delay)
		return code
	}
}

func hang(ctx context.Context, _ *instance) codes.Code {
	<-ctx.Done()
	return status.FromContextError(ctx.Err()).Code()
}

// crash closes all connections of the instance without a response.
func crash(_ context.Context, i *instance) codes.Code {
	i.mu.Lock()
	defer i.mu.Unlock()
	for _, conn := range i.conns {
		_ = conn.Close()
	}
	return codes.Internal
}

// instance is a server that [client.Client.Serve] runs.
type instance struct {
	id, version, zone string
	tags              []string
	handler           handler       // By default, all tries succeed.
	acceptDelay       time.Duration // for each connection

	// stop ends Serve, and returns its result. start sets it.
	stop func() error

	mu    sync.Mutex
	conns []net.Conn
}

// start starts instances, and waits until they are healthy. The rollout of their version may still
// hold them.
func (s *service) start(instances ...*instance) {
	for _, i := range instances {
		if i.handler == nil {
			i.handler = respond(codes.OK)
		}
		entry := registry.Instance{Service: s.name, ID: i.id, Zone: i.zone, Tags: i.tags}
		if i.version != "" {
			entry.Metadata = map[string]string{"version": i.version}
		}
		muster, listener := s.registry.Client(), instanceListener{s.listen(), i}
		ctx, cancel := context.WithCancel(s.Context())
		served := make(chan error, 1)
		go func() { served <- muster.Serve(ctx, entry, listener, s.newServer(i)) }()
		i.stop = sync.OnceValue(func() error {
			cancel()
			return <-served
		})
		s.Cleanup(func() {
			if err := i.stop(); err != nil {
				s.Errorf("Serve of %s: %v", i.id, err)
			}
		})
		s.awaitListed(i, true)
	}
}

// awaitListed waits until the registry lists an instance as healthy, or until it no longer does.
func (s *service) awaitListed(i *instance, want bool) {
	s.Helper()
	testutil.Eventually(s, patience, func() error {
		isListed := slices.ContainsFunc(s.registry.Instances(s.name), func(entry registry.Instance) bool {
			return entry.ID == i.id && entry.Status == registry.Healthy
		})
		if isListed != want {
			return fmt.Errorf("%s is listed: %t, want %t", i.id, isListed, want)
		}
		return nil
	})
}

func (s *service) listen() net.Listener {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	s.must(err)
	return listener
}

// newServer returns a server that handles all paths, and responds with the ID of the instance.
func (s *service) newServer(i *instance) client.Server {
	if !s.way.usesGRPC() {
		return &http.Server{Handler: mesh.Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			w.WriteHeader(cmp.Or(httpStatuses[i.handler(r.Context(), i)], http.StatusInternalServerError))
			_, _ = io.WriteString(w, i.id)
		}))}
	}
	return grpc.NewServer(grpcresolver.ServerOption(), grpc.UnknownServiceHandler(
		func(_ any, stream grpc.ServerStream) error {
			if err := stream.RecvMsg(new(emptypb.Empty)); err != nil {
				return err
			}
			if code := i.handler(stream.Context(), i); code != codes.OK {
				return status.Error(code, i.id)
			}
			return stream.SendMsg(wrapperspb.String(i.id))
		}))
}

// instanceListener delays and records the connections of an instance.
type instanceListener struct {
	net.Listener
	*instance
}

func (l instanceListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	time.Sleep(l.acceptDelay)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conns = append(l.conns, conn)
	return conn, nil
}
