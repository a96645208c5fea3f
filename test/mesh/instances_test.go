package mesh

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"os/signal"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/client/mesh"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/subprocess"
)

const (
	roleInstance  = "instance"
	service       = "payments"
	headerPayment = "Payment-Id" // ID of a POST
)

// config is the only value that an instance process receives.
type config struct {
	Nodes        []string
	TTL          time.Duration
	DrainTimeout time.Duration
	behavior
}

// behavior describes a version of the service.
type behavior struct {
	Version     string
	FailedShare float64 // of the calls, which get the status 500
	Slowdown    int     // multiplies the latency
}

// message is what an instance process sends: first its ID and address, and then each payment that it starts to handle.
type message struct{ ID, Address, Payment string }

// runInstance is a service as a user would write it. It registers and serves, and drains after SIGTERM.
func runInstance(in *json.Decoder, out *json.Encoder) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	var c config
	if err := in.Decode(&c); err != nil {
		return err
	}
	muster, err := client.New(client.Config{Addrs: c.Nodes})
	if err != nil {
		return err
	}
	defer muster.Close()
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	var mu sync.Mutex
	send := func(m message) {
		mu.Lock()
		defer mu.Unlock()
		_ = out.Encode(m) // If the test has exited, this process is killed.
	}
	var registration *client.Registration
	registered := make(chan struct{})
	server := &http.Server{ReadHeaderTimeout: time.Minute, Handler: newHandler(c.behavior, send, func() time.Time {
		<-registered
		return registration.Status().LastHeartbeat
	})}
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()

	address := listener.Addr().(*net.TCPAddr)
	instance := registry.Instance{Service: service, Address: address.IP.String(), Port: address.Port}
	instance.Metadata = map[string]string{"version": c.Version}
	registration, err = muster.Register(ctx, instance, client.WithTTL(c.TTL), client.WithDeregisterAfter(time.Minute))
	if err != nil {
		return err
	}
	close(registered)
	send(message{ID: registration.Instance().ID, Address: address.String()})
	<-ctx.Done()

	if err := drain(registration, c.DrainTimeout); err != nil {
		return err
	}
	if err := server.Shutdown(context.Background()); err != nil {
		return err
	}
	if err := <-served; !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

func newHandler(b behavior, send func(message), lastHeartbeat func() time.Time) http.Handler {
	var handled atomic.Int64
	work := func(w http.ResponseWriter, _ *http.Request) {
		handled.Add(1)
		time.Sleep(time.Duration(max(1, b.Slowdown)*(20+rand.IntN(40))) * time.Millisecond)
		if rand.Float64() < b.FailedShare {
			w.WriteHeader(http.StatusInternalServerError)
		}
	}
	calls := http.NewServeMux()
	calls.HandleFunc("GET /balance", work)
	calls.HandleFunc("POST /charge", func(w http.ResponseWriter, r *http.Request) {
		send(message{Payment: r.Header.Get(headerPayment)})
		work(w, r)
	})
	routes := http.NewServeMux()
	routes.Handle("/", mesh.Handler(calls))
	routes.HandleFunc("GET /heartbeat", func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(lastHeartbeat())
	})
	routes.HandleFunc("GET /version", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, b.Version) })
	routes.HandleFunc("GET /calls", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, handled.Load()) })
	return routes
}

// drain returns when all watchers have confirmed that they no longer use the instance. A node that was restarted recently
// does not know the watchers from before, and does not confirm. That is not an error here.
func drain(r *client.Registration, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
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

// instance is a running instance process.
type instance struct {
	*subprocess.Process
	id, address string
}

// instances are all instance processes, and the payments that they have handled.
type instances struct {
	t         testing.TB
	config    config
	running   []*instance
	receiving sync.WaitGroup

	mu      sync.Mutex
	handled map[string]int // by payment ID
}

func startInstances(t testing.TB, n int, c config) *instances {
	t.Helper()
	all := &instances{t: t, config: c, handled: map[string]int{}}
	for range n {
		all.running = append(all.running, all.start())
	}
	return all
}

// start starts an instance and waits until it is registered.
func (all *instances) start() *instance {
	all.t.Helper()
	i := &instance{Process: subprocess.Start(all.t, roleInstance)}
	if err := i.Send(all.config); err != nil {
		all.t.Fatal(err)
	}
	for i.id == "" { // Calls can arrive before the instance knows that it is registered.
		m, err := all.receive(i)
		if err != nil {
			all.t.Fatalf("an instance does not register: %v", err)
		}
		i.id, i.address = m.ID, m.Address
	}
	all.receiving.Go(func() {
		for {
			if _, err := all.receive(i); err != nil {
				return
			}
		}
	})
	return i
}

// receive receives the next message of an instance. If it is a payment, receive counts it.
func (all *instances) receive(i *instance) (m message, err error) {
	err = i.Receive(&m)
	if err == nil && m.Payment != "" {
		all.mu.Lock()
		defer all.mu.Unlock()
		all.handled[m.Payment]++
	}
	return m, err
}

// stop kills all instances, after it has received all messages.
func (all *instances) stop() {
	for _, i := range all.running {
		i.Kill()
	}
	all.receiving.Wait()
}

// requireHandledOnce checks that no payment was handled twice, and that all payments with a response were handled.
func (all *instances) requireHandledOnce(l *load) {
	all.t.Helper()
	for payment, times := range all.handled {
		if times > 1 {
			all.t.Errorf("payment %s was handled %d times, want once", payment, times)
		}
	}
	for _, payment := range l.charges {
		if all.handled[payment] == 0 {
			all.t.Errorf("payment %s got a response but was not handled", payment)
		}
	}
}
