package probe_test

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// newProber returns a prober that may probe loopback addresses.
func newProber(t *testing.T, config probe.Config) *probe.Prober {
	t.Helper()
	config.Guard.Loopback = true
	p := probe.New(config)
	t.Cleanup(p.Close)
	return p
}

// target returns a check of an address, with a timeout of 10 s by default.
func target(t *testing.T, address string, c registry.Check) probe.Target {
	t.Helper()
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		t.Fatal(err)
	}
	n, err := strconv.Atoi(port)
	if err != nil {
		t.Fatal(err)
	}
	if c.Timeout == 0 {
		c.Timeout = registry.Duration(10 * time.Second)
	}
	i := registry.Instance{Service: "web", ID: "web-1", Address: host, Port: n, Checks: []registry.Check{c}}
	i = i.Normalize()
	return probe.Target{Address: i.Address, Port: i.Port, Check: i.Checks[0]}
}

func startHTTP(t *testing.T, handler http.HandlerFunc) (address string) {
	t.Helper()
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// startTCP accepts connections and passes them to handle.
func startTCP(t *testing.T, handle func(net.Conn)) (address string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			handle(conn)
		}
	}()
	t.Cleanup(func() {
		_ = l.Close()
		<-done
	})
	return l.Addr().String()
}

func expect(t *testing.T, p *probe.Prober, target probe.Target, outcome probe.Outcome, output string) {
	t.Helper()
	if got := p.Probe(t.Context(), target); got.Outcome != outcome || got.Output != output {
		t.Errorf("got %s, %q; want %s, %q", got.Outcome, got.Output, outcome, output)
	}
}

func TestTCP(t *testing.T) {
	p := newProber(t, probe.Config{})
	tcp := registry.Check{Type: registry.CheckTCP}
	address := startTCP(t, func(conn net.Conn) { _ = conn.Close() })
	expect(t, p, target(t, address, tcp), probe.Passed, "connected")
	expect(t, p, target(t, testutil.FreeAddress(t), tcp), probe.Refused, "connection refused")

	otherPort := target(t, testutil.FreeAddress(t), tcp)
	otherPort.Check.Port = target(t, address, tcp).Port
	expect(t, p, otherPort, probe.Passed, "connected")
}

func TestForbiddenAddressIsNeverDialed(t *testing.T) {
	var dialed atomic.Int32
	address := startTCP(t, func(conn net.Conn) { dialed.Add(1); _ = conn.Close() })
	_, port, _ := net.SplitHostPort(address)
	own := func() []netip.AddrPort { return []netip.AddrPort{netip.MustParseAddrPort(address)} }
	for _, guard := range []probe.Guard{{}, {Loopback: true, Own: own}} {
		p := probe.New(probe.Config{Guard: guard})
		defer p.Close()
		for _, host := range []string{"127.0.0.1", "localhost", "[::ffff:127.0.0.1]"} {
			for _, kind := range []registry.CheckType{registry.CheckHTTP, registry.CheckTCP, registry.CheckGRPC} {
				got := p.Probe(t.Context(), target(t, host+":"+port, registry.Check{Type: kind}))
				if got.Outcome != probe.Forbidden && !(host == "localhost" && got.Outcome == probe.Refused) { // by ::1
					t.Errorf("%s check of %s: %+v; want it forbidden", kind, host, got)
				}
			}
		}
		expect(t, p, target(t, "169.254.169.254:80", registry.Check{Type: registry.CheckHTTP}), probe.Forbidden,
			"health checks to 169.254.169.254:80 are forbidden: the address is link-local; "+
				"to allow it, add it to the check-allow setting")
	}
	if n := dialed.Load(); n > 0 {
		t.Errorf("%d connections; want none", n)
	}
}

func TestUnresolvableNameIsTimeout(t *testing.T) {
	noServer := &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		return nil, &net.OpError{Op: "dial", Err: net.UnknownNetworkError("none")}
	}}
	to := target(t, "web.example:80", registry.Check{Type: registry.CheckTCP})
	expect(t, newProber(t, probe.Config{Resolver: noServer}), to, probe.Timeout,
		"DNS lookup for web.example failed")
}

// Slow: four probes must time out on real sockets.
func TestTimeoutIsKept(t *testing.T) {
	accepted := make(chan net.Conn, 16)
	address := startTCP(t, func(conn net.Conn) { accepted <- conn })
	p := newProber(t, probe.Config{})
	short := registry.Duration(500 * time.Millisecond) // long enough to connect on a busy machine
	for _, c := range []registry.Check{
		{Type: registry.CheckHTTP, Timeout: short},
		{Type: registry.CheckHTTP, Timeout: short, TLS: true},
		{Type: registry.CheckGRPC, Timeout: short},
		{Type: registry.CheckGRPC, Timeout: short, TLS: true},
	} {
		start := time.Now()
		expect(t, p, target(t, address, c), probe.Timeout, "no response within 500ms")
		if took := time.Since(start); took > 20*time.Duration(short) {
			t.Errorf("took %s; want about %s", took, short)
		}
		select { // The prober must not keep the connection open in the background.
		case conn := <-accepted:
			_ = conn.SetReadDeadline(time.Now().Add(10 * time.Second))
			for buffer := make([]byte, 1<<10); ; {
				if _, err := conn.Read(buffer); err != nil {
					if timeout, ok := err.(net.Error); ok && timeout.Timeout() {
						t.Errorf("%s check with TLS %t leaves its connection open", c.Type, c.TLS)
					}
					break
				}
			}
			_ = conn.Close()
		case <-time.After(10 * time.Second):
			t.Error("no connection")
		}
	}
}

func TestCanceledProbeSaysNothing(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	release := make(chan struct{})
	address := startHTTP(t, func(http.ResponseWriter, *http.Request) { cancel(); <-release })
	defer close(release)
	minute := registry.Duration(time.Minute)
	slow := registry.Check{Type: registry.CheckHTTP, Interval: minute, Timeout: minute}
	start := time.Now()
	got := newProber(t, probe.Config{}).Probe(ctx, target(t, address, slow))
	want := probe.Result{Outcome: probe.Error, Output: "the check was canceled"}
	if took := time.Since(start); took > 20*time.Second || got != want {
		t.Errorf("%+v after %s; want %+v before the timeout", got, took, want)
	}
}
