package mesh

import (
	"context"
	"errors"
	"io"
	"net"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// serveName adds an instance that sends its ID to each connection and waits for the client to close it.
func (s *testService) serveName() (id string) {
	id = "p" + strconv.Itoa(s.instances+1)
	s.serveConns(func(c net.Conn) {
		_, _ = io.WriteString(c, id)
		_, _ = io.Copy(io.Discard, c)
	})
	return id
}

func (s *testService) dialer(opts ...lb.Option) *Dialer {
	s.t.Helper()
	d, err := NewDialer(lb.Local(s.registry), opts...)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { _ = d.Close() })
	return d
}

// dial returns a connection and the ID of its instance.
func dial(t *testing.T, d *Dialer, address string) (c net.Conn, id string) {
	t.Helper()
	c, err := d.DialContext(t.Context(), "tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	b := make([]byte, 2)
	if _, err := io.ReadFull(c, b); err != nil {
		t.Fatal(err)
	}
	return c, string(b)
}

func TestDialerBalancesOpenConnections(t *testing.T) {
	s := newTestService(t)
	first, second := s.serveName(), s.serveName()
	d := s.dialer()
	open := map[string][]net.Conn{}
	for _, address := range []string{"payments", "payments:5432", "payments:1", "payments:2"} {
		c, id := dial(t, d, address)
		open[id] = append(open[id], c)
	}
	if len(open[first]) != 2 || len(open[second]) != 2 {
		t.Fatalf("%d and %d connections, want 2 each", len(open[first]), len(open[second]))
	}
	for _, c := range open[first] {
		_ = c.Close()
		_ = c.Close()
	}
	for range 2 {
		if _, id := dial(t, d, "payments"); id != first {
			t.Errorf("%s got a connection, but %s has none", id, first)
		}
	}
}

func TestDialerKeepsTheMethodsOfTCP(t *testing.T) {
	s := newTestService(t)
	s.serveName()
	c, _ := dial(t, s.dialer(), "payments")
	if _, ok := c.(interface {
		syscall.Conn
		io.ReaderFrom
		CloseWrite() error
		SetKeepAliveConfig(net.KeepAliveConfig) error
	}); !ok {
		t.Errorf("%T lacks a method of *net.TCPConn", c)
	}
}

func TestDialerAvoidsInstancesThatRefuse(t *testing.T) {
	s := newTestService(t)
	s.refuse()
	d := s.dialer(lb.WithBreaker(breaker.Config{ConsecutiveFailures: 2}))
	for range 3 { // The only instance is dialed even while its breaker is open.
		_, err := d.DialContext(t.Context(), "tcp", "payments:5432")
		if !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("got %v, want a refused connection", err)
		}
		if e, ok := errors.AsType[*TryError](err); ok && (e.Instance != "p1" || e.Tries != 1) {
			t.Errorf("got %+v, want an error of p1 after one try", e)
		}
	}
	works := s.serveName()
	eventually(t, "a connection to the instance that works", func() bool {
		c, err := d.DialContext(t.Context(), "tcp", "payments:5432")
		if err != nil {
			return false
		}
		_ = c.Close()
		return true
	})
	if _, id := dial(t, s.dialer(), "payments"); id != works {
		t.Errorf("connected to %s, want %v", id, works)
	}
}

// TestDialerLeavesTimeForAnotherInstance: one of two instances does not respond. Its breaker opens.
func TestDialerLeavesTimeForAnotherInstance(t *testing.T) {
	first, second := listen(t), listen(t)
	defer first.Close()
	defer second.Close()
	for _, test := range []struct {
		timeout, waits time.Duration
		state          lb.State
	}{
		{time.Minute, slowConnection, lb.Open},
		{time.Second, time.Second / 2, lb.Open},
		{80 * time.Millisecond, 40 * time.Millisecond, lb.Open},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newTestService(t)
			s.register(first.Addr().String())
			s.register(second.Addr().String())
			d, err := NewDialer(lb.Local(s.registry), lb.WithBreaker(breaker.Config{ConsecutiveFailures: 1}))
			if err != nil {
				t.Fatal(err)
			}
			defer d.Close()
			var hangs string
			var once sync.Once
			d.Base.ControlContext = func(ctx context.Context, _, address string, _ syscall.RawConn) error {
				once.Do(func() { hangs = address })
				if address != hangs {
					return nil
				}
				<-ctx.Done()
				return ctx.Err()
			}
			ctx, cancel := context.WithTimeout(t.Context(), test.timeout)
			defer cancel()
			start := time.Now()
			c, err := d.DialContext(ctx, "tcp", "payments:5432")
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			if waited := time.Since(start); waited != test.waits || c.RemoteAddr().String() == hangs {
				t.Errorf("connected to %s after %s; %s hangs, want the other instance after %s", c.RemoteAddr(), waited,
					hangs, test.waits)
			}
			synctest.Wait()
			for _, e := range d.balancer.Service("payments").Endpoints() {
				if address := net.JoinHostPort(e.Instance.Address, strconv.Itoa(e.Instance.Port)); address == hangs &&
					e.State != test.state {
					t.Errorf("timeout %s: the instance that hangs is %s", test.timeout, e.State)
				}
			}
		})
	}
}

func TestDialerErrors(t *testing.T) {
	s := newTestService(t)
	d := s.dialer()
	if _, err := d.DialContext(t.Context(), "tcp", "payments:5432"); !errors.Is(err, registry.ErrServiceNotFound) {
		t.Errorf("unknown service: %v, want %v", err, registry.ErrServiceNotFound)
	}
	if _, err := NewDialer(lb.Local(s.registry), lb.WithFilter("(")); !errors.Is(err, lb.ErrInvalid) {
		t.Errorf("invalid option: %v, want %v", err, lb.ErrInvalid)
	}
	_ = d.Close()
	if _, err := d.DialContext(t.Context(), "tcp", "payments:5432"); !errors.Is(err, lb.ErrClosed) {
		t.Errorf("after Close: %v, want %v", err, lb.ErrClosed)
	}
}

// lateContext has passed its deadline, but its timer has not fired yet.
type lateContext struct{ context.Context }

func (lateContext) Deadline() (time.Time, bool) { return time.Unix(1, 0), true }

func TestShortDeadlineOfADialOpensNoBreaker(t *testing.T) {
	s := newTestService(t)
	s.serveName()
	d := s.dialer(lb.WithBreaker(breaker.Config{ConsecutiveFailures: 1}))
	dial(t, d, "payments")
	if _, err := d.DialContext(lateContext{t.Context()}, "tcp", "payments"); err == nil {
		t.Fatal("connected after the deadline")
	}
	dial(t, d, "payments")
}

// TestSlowDialContinues: each instance needs more than half of the time.
func TestSlowDialContinues(t *testing.T) {
	first, second := listen(t), listen(t)
	defer first.Close()
	defer second.Close()
	synctest.Test(t, func(t *testing.T) {
		s := newTestService(t)
		s.register(first.Addr().String())
		s.register(second.Addr().String())
		d := s.dialer()
		d.Base.ControlContext = func(ctx context.Context, _, _ string, _ syscall.RawConn) error {
			concurrent.Sleep(ctx, 900*time.Millisecond)
			return ctx.Err()
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		c, err := d.DialContext(ctx, "tcp", "payments.service.muster:5432")
		if err != nil {
			t.Fatal(err)
		}
		_ = c.Close()
	})
}
