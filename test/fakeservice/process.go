package fakeservice

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"net/http/pprof"
	"os/signal"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/client/mesh"
	"github.com/musterhq/muster/registry"
)

const drainTimeout = 10 * time.Second

// process is an instance, seen from within its process.
type process struct {
	config   Config
	routes   *http.ServeMux
	server   *http.Server
	behavior atomic.Pointer[http.HandlerFunc]

	mu  sync.Mutex
	out *json.Encoder
}

// Run is the main function of an instance. It serves until SIGTERM or the end of its input.
func Run(in *json.Decoder, out *json.Encoder) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	var c Config
	if err := in.Decode(&c); err != nil {
		return err
	}
	p := newProcess(c, out)
	go func() {
		defer stop()
		for b := (Behavior{}); in.Decode(&b) == nil; {
			p.behavior.Store(new(b.newHandler()))
		}
	}()
	if c.Profiles != "" {
		go ServeProfiles(c.Profiles)
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", cmp.Or(c.Listen, "127.0.0.1:0"))
	if err != nil {
		return err
	}
	if c.Registration != nil {
		return p.serveRegistered(ctx, listener)
	}
	go p.serve(listener)
	p.send(message{Address: listener.Addr().String()})
	<-ctx.Done()
	return p.server.Shutdown(context.Background())
}

// ServeProfiles serves Go's profiles at an address until the process ends. It panics if it can't.
func ServeProfiles(address string) {
	server := &http.Server{Addr: address, Handler: http.HandlerFunc(pprof.Index), ReadHeaderTimeout: time.Minute}
	panic(server.ListenAndServe())
}

func newProcess(c Config, out *json.Encoder) *process {
	p := &process{config: c, routes: http.NewServeMux(), out: out}
	p.behavior.Store(new(c.newHandler()))
	grpcServer := grpc.NewServer()
	grpc_health_v1.RegisterHealthServer(grpcServer, health.NewServer())
	p.routes.Handle(grpc_health_v1.Health_Check_FullMethodName, grpcServer)
	p.routes.Handle("/", mesh.Handler(http.HandlerFunc(p.handleCall)))
	p.server = &http.Server{Handler: p.routes, Protocols: new(http.Protocols), ReadHeaderTimeout: time.Minute}
	p.server.Protocols.SetHTTP1(true)
	p.server.Protocols.SetUnencryptedHTTP2(true)
	return p
}

func (p *process) serve(listener net.Listener) {
	if err := p.server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		panic(err)
	}
}

func (p *process) handleCall(w http.ResponseWriter, r *http.Request) {
	if p.config.Record {
		from, _, _ := net.SplitHostPort(r.RemoteAddr)
		to, _, _ := net.SplitHostPort(r.Context().Value(http.LocalAddrContextKey).(net.Addr).String())
		p.send(message{Call: &Call{At: time.Now(), From: from, To: to, ID: r.Header.Get(HeaderCallID)}})
	}
	p.behavior.Load().ServeHTTP(w, r)
}

func (p *process) send(m message) {
	p.mu.Lock()
	defer p.mu.Unlock()
	_ = p.out.Encode(m) // If the test has exited, the input ends too.
}

// serveRegistered is a service as a user would write it. It registers and serves, and drains when ctx ends.
func (p *process) serveRegistered(ctx context.Context, listener net.Listener) error {
	r := p.config.Registration
	config := client.Config{Addrs: r.Nodes, CAFile: r.CAFile, Token: r.Token}
	if r.Token != "" {
		config.Identity = r.Service
	}
	muster, err := client.New(config)
	if err != nil {
		return err
	}
	defer func() { _ = muster.Close() }()
	address := listener.Addr().(*net.TCPAddr)
	if config.Identity != "" {
		listener = muster.Listener(listener)
	}
	go p.serve(listener)

	instance := registry.Instance{Service: r.Service, Address: address.IP.String(), Port: address.Port}
	if p.config.Version != "" { // A rollout treats an empty version as rejected.
		instance.Metadata = map[string]string{"version": p.config.Version}
	}
	registration, err := muster.Register(ctx, instance, client.WithTTL(r.TTL), client.WithDeregisterAfter(time.Minute))
	if err != nil {
		return err
	}
	p.routes.HandleFunc(PathHeartbeat, func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(registration.Status().LastHeartbeat)
	})
	p.send(message{ID: registration.Instance().ID, Address: address.String()})

	<-ctx.Done()
	ctx = context.WithoutCancel(ctx)
	return errors.Join(drain(ctx, registration), p.server.Shutdown(ctx))
}

// drain returns when all watchers have confirmed that they no longer use the instance. A node that was restarted
// recently does not know the watchers from before, and does not confirm. That is not an error here.
func drain(ctx context.Context, r *client.Registration) error {
	ctx, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()
	err := r.Drain(ctx)
	incomplete, ok := errors.AsType[*client.DrainError](err)
	if !ok || incomplete.Confirmed == 0 {
		return err
	}
	for _, name := range incomplete.Unconfirmed {
		if !strings.HasPrefix(name, "node:") {
			return err
		}
	}
	return nil
}
