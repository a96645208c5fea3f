package deploys

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/client/mesh"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/lb/traffic"
	"github.com/musterhq/muster/lb"
)

type callers string

const (
	nobody callers = "nobody"
	many   callers = "many"   // Three applications make four calls a second together.
	few    callers = "few"    // There is a call every five seconds.
	sticky callers = "sticky" // Three users make two calls a second together.
	tcp    callers = "TCP"    // There are four connections a second, and the service may require mutual TLS.
)

// needsIdentity reports whether the service enforces mutual TLS. The simulated connections need no certificates.
func (w *world) needsIdentity() bool { return w.callers == tcp && w.build == unreachable }

func (w *world) startCallers(ctx context.Context) {
	start := func(interval time.Duration, newCaller func(*client.Client) (call func(n int), closer io.Closer)) {
		w.running.Go(func() {
			c := w.newClient("")
			call, closer := newCaller(c)
			defer c.Close()
			defer closer.Close()
			for n := 0; concurrent.Sleep(ctx, interval); n++ {
				call(n)
			}
		})
	}
	overHTTP := func(c *client.Client) (func(int), io.Closer) {
		transport := mesh.NewTransport(c, mesh.WithBase(w.newTransport()))
		return func(n int) { w.callOverHTTP(ctx, transport, n) }, transport
	}
	switch w.callers {
	case nobody:
	case many:
		for range 3 {
			start(750*time.Millisecond, overHTTP)
		}
	case few:
		start(5*time.Second, overHTTP)
	case sticky:
		start(500*time.Millisecond, overHTTP)
	case tcp:
		start(250*time.Millisecond, func(c *client.Client) (func(int), io.Closer) {
			balancer, err := lb.New("least-connections", c)
			w.must(err)
			return func(n int) { w.connect(ctx, balancer.Service(service), traffic.CounterOf(c), n) }, balancer
		})
	}
}

// callOverHTTP sends a POST, so that no retry hides where it went.
func (w *world) callOverHTTP(ctx context.Context, transport *mesh.Transport, n int) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://api.shop.service.muster/", nil)
	w.must(err)
	request.Header.Set("User", fmt.Sprint(w.machines, w.duration, n%3))
	if response, err := transport.RoundTrip(request); err == nil {
		_ = response.Body.Close()
	}
}

// connect opens a connection like a [mesh.Dialer]. A working process responds, keeps the connection open without a
// word, or sees the caller close it. A broken one resets it.
func (w *world) connect(ctx context.Context, s *lb.Service, counter *traffic.Counter, n int) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	call, err := s.Acquire(ctx, lb.Query{Stream: true})
	if err != nil {
		return
	}
	defer call.Done(lb.Outcome{Result: lb.Neutral})
	var target *slot
	w.locked(func() {
		for _, s := range w.slots {
			if s.address.IP.String() == call.Instance().Address {
				target = s
			}
		}
	})
	p := w.answer(target)
	isReset := p == nil || w.isBroken(p)
	try := traffic.Try{Instance: call.Instance(), Policy: call.Policy(), Latency: traffic.NotMeasured}
	conn := counter.StartConnection(service, try, func() bool { return isReset })
	switch {
	case n%3 == 0: // The connection waits in a pool.
	case n%3 == 1:
		conn.Closing()
	case isReset:
		conn.Read(0, io.EOF)
	default:
		conn.Read(1, nil)
	}
}
