package mesh

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/memnet"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// testService is the service payments in an in-memory registry.
type testService struct {
	t         testing.TB
	registry  *registry.Registry
	instances int
	network   *memnet.Network // nil for sockets
}

func newTestService(t testing.TB) *testService {
	return &testService{t: t, registry: registry.New()}
}

// newServiceInMemory returns a service for tests in virtual time.
func newServiceInMemory(t testing.TB) *testService {
	return &testService{t: t, registry: registry.New(), network: new(memnet.Network)}
}

// register adds an instance and returns its ID: p1, p2 and so on.
func (s *testService) register(address string) string {
	s.t.Helper()
	host, port := splitHostPort(address)
	s.instances++
	id := "p" + strconv.Itoa(s.instances)
	if _, err := s.registry.Register(registry.Instance{
		Service: "payments", ID: id, Address: host, Port: port,
	}); err != nil {
		s.t.Fatal(err)
	}
	return id
}

func splitHostPort(address string) (string, int) {
	at := netip.MustParseAddrPort(address)
	return at.Addr().String(), int(at.Port())
}

func (s *testService) deregister(id string) {
	s.t.Helper()
	if err := s.registry.Deregister("payments", id); err != nil {
		s.t.Error(err)
	}
}

// serve adds an instance with a handler.
func (s *testService) serve(h http.HandlerFunc) *httptest.Server {
	s.t.Helper()
	server := &httptest.Server{Listener: s.listen(), Config: &http.Server{Handler: h}}
	server.Start()
	s.t.Cleanup(server.Close)
	s.register(server.Listener.Addr().String())
	return server
}

// serveHTTP2 adds an instance with HTTP/2 over TLS. The server sends the states of its connections to the channel.
func (s *testService) serveHTTP2(h http.Handler, change func(*http.Server)) (id string, states chan http.ConnState) {
	s.t.Helper()
	server := httptest.NewUnstartedServer(h)
	states = make(chan http.ConnState, 10)
	server.Config.ConnState = func(_ net.Conn, state http.ConnState) { states <- state }
	server.EnableHTTP2 = true
	if change != nil {
		change(server.Config)
	}
	server.StartTLS()
	s.t.Cleanup(server.Close)
	return s.register(server.Listener.Addr().String()), states
}

// refuse adds an instance that refuses connections.
func (s *testService) refuse() {
	s.t.Helper()
	if s.network == nil {
		s.register(testutil.FreeAddress(s.t)) // Another test could get the port of a closed listener.
		return
	}
	l := s.network.Listen()
	_ = l.Close()
	s.register(l.Addr().String())
}

// serveConns adds an instance that passes its connections to a function.
func (s *testService) serveConns(serve func(net.Conn)) {
	s.t.Helper()
	l := s.listen()
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				serve(c)
			}()
		}
	}()
	s.t.Cleanup(func() { _ = l.Close(); <-done })
	s.register(l.Addr().String())
}

// transport returns a transport that picks the instances round robin.
func (s *testService) transport(opts ...Option) *Transport {
	s.t.Helper()
	opts = append([]Option{WithStrategy("round-robin"), WithBudget(Budget{Floor: 1000})}, opts...)
	if s.network != nil {
		base := defaultBase()
		base.DialContext = s.network.DialContext
		opts = append(opts, WithBase(base))
	}
	t, err := New(lb.Local(s.registry), opts...)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { _ = t.Close() })
	return t
}

func (s *testService) client(opts ...Option) *http.Client {
	s.t.Helper()
	return &http.Client{Transport: s.transport(opts...)}
}

// Breakers that open at the first failure or never.
var (
	sensitiveBreaker = WithBalancer(lb.WithBreaker(breaker.Config{ConsecutiveFailures: 1}))
	noBreaker        = WithBalancer(lb.WithBreaker(breaker.Config{ConsecutiveFailures: 1 << 20}))
)

// protocol is a version of HTTP with or without TLS.
type protocol struct {
	scheme    string
	major     int
	protocols *http.Protocols
	tls       *tls.Config // of servers; nil without TLS

	// awaitsAccept makes a dial wait until the server has accepted the connection, as a TLS handshake does.
	// Use it only without TLS.
	awaitsAccept bool
}

func protocols() map[string]*protocol {
	s := httptest.NewTLSServer(nil)
	config := &tls.Config{Certificates: s.TLS.Certificates} //nolint:gosec // for tests
	s.Close()
	http1, http2, unencrypted := new(http.Protocols), new(http.Protocols), new(http.Protocols)
	http1.SetHTTP1(true)
	http2.SetHTTP2(true)
	unencrypted.SetUnencryptedHTTP2(true)
	return map[string]*protocol{
		"HTTP1":             {scheme: "http", major: 1, protocols: http1},
		"HTTP1 with TLS":    {scheme: "https", major: 1, protocols: http1, tls: config},
		"HTTP2 with TLS":    {scheme: "https", major: 2, protocols: http2, tls: config},
		"unencrypted HTTP2": {scheme: "http", major: 2, protocols: unencrypted},
	}
}

// forEachProtocol runs a subtest for each protocol.
func forEachProtocol(t *testing.T, f func(*testing.T, *protocol)) {
	for name, p := range protocols() {
		t.Run(name, func(t *testing.T) { f(t, p) })
	}
}

func insecureTLS() *tls.Config { return &tls.Config{InsecureSkipVerify: true} } //nolint:gosec // for tests

func (p *protocol) url() string { return p.scheme + "://payments/charge" }

func (p *protocol) base() *http.Transport {
	base := &http.Transport{Protocols: p.protocols, MaxIdleConnsPerHost: 128, TLSClientConfig: insecureTLS()}
	if p.awaitsAccept {
		base.DialContext = dialAndAwaitAccept
	}
	return base
}

// confirmAccept is the ConnState of a server. It writes one byte to each new connection.
func confirmAccept(c net.Conn, state http.ConnState) {
	if state == http.StateNew {
		_, _ = c.Write([]byte{0})
	}
}

// dialAndAwaitAccept returns a connection when it has read the byte of confirmAccept.
func dialAndAwaitAccept(ctx context.Context, network, address string) (net.Conn, error) {
	c, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { _ = c.Close() })
	defer stop()
	if _, err := c.Read(make([]byte, 1)); err != nil {
		_ = c.Close()
		return nil, err
	}
	return c, nil
}

// testServer is an instance that can be stopped.
type testServer struct {
	id     string
	server *http.Server
	done   chan struct{}
}

func (s *testService) start(h http.Handler, p *protocol) *testServer {
	l := s.listen()
	server := &http.Server{Handler: h, Protocols: p.protocols, ErrorLog: log.New(io.Discard, "", 0)}
	if p.awaitsAccept {
		server.ConnState = confirmAccept
	}
	w := &testServer{server: server, done: make(chan struct{})}
	go func() {
		defer close(w.done)
		if p.tls != nil {
			server.TLSConfig = p.tls.Clone()
			_ = server.ServeTLS(l, "", "")
		} else {
			_ = server.Serve(l)
		}
	}()
	w.id = s.register(l.Addr().String())
	return w
}

// serveInMemory adds an instance for each handler, for tests in virtual time without TLS. It returns the base transport
// that reaches them. A dial to an instance with a nil handler blocks.
func (s *testService) serveInMemory(p *protocol, handlers ...http.HandlerFunc) *http.Transport {
	network := new(memnet.Network)
	for _, h := range handlers {
		l := network.Listen()
		s.register(l.Addr().String())
		server := &http.Server{Handler: h, Protocols: p.protocols}
		if h != nil {
			go func() { _ = server.Serve(l) }()
		}
		s.t.Cleanup(func() {
			_ = server.Close()
			_ = l.Close()
			time.Sleep(time.Hour) // Virtual time stops when the test ends, so let the handlers finish.
		})
	}
	base := p.base()
	base.DialContext = network.DialContext
	return base
}

func (s *testServer) kill() {
	_ = s.server.Close()
	<-s.done
}

func (s *testService) listen() net.Listener {
	if s.network != nil {
		return s.network.Listen()
	}
	return listen(s.t)
}

func listen(t testing.TB) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// counter counts the requests of its handlers.
type counter struct{ atomic.Int64 }

// respond returns a handler that responds with a status, headers, and "STATUS BODY", with the body of the request.
func (n *counter) respond(status int, header ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		n.Add(1)
		body, _ := io.ReadAll(r.Body)
		for i := 0; i+1 < len(header); i += 2 {
			w.Header().Set(header[i], header[i+1])
		}
		w.WriteHeader(status)
		fmt.Fprintf(w, "%d %s", status, body)
	}
}

// checkResponse reads a response and compares its status and body.
func checkResponse(t testing.TB, r *http.Response, err error, status int, body string) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	b, err := io.ReadAll(r.Body)
	if err != nil {
		t.Fatal(err)
	}
	if r.StatusCode != status || string(b) != body {
		t.Errorf("got %d %q, want %d %q", r.StatusCode, b, status, body)
	}
}

func get(t testing.TB, c *http.Client, status int, body string) {
	t.Helper()
	r, err := c.Get("http://payments/")
	checkResponse(t, r, err, status, body)
}

func newRequest(t testing.TB, method, url string, body io.Reader, header ...string) *http.Request {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, url, body)
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i+1 < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	return r
}

func post(t testing.TB, c *http.Client, body io.Reader, header ...string) (*http.Response, error) {
	t.Helper()
	return c.Do(newRequest(t, "POST", "http://payments/charge", body, header...))
}

// streamBody is a request body without GetBody.
type streamBody struct {
	io.Reader
	read, closed atomic.Bool
}

func newStreamBody(text string) *streamBody { return &streamBody{Reader: strings.NewReader(text)} }

func (b *streamBody) Read(p []byte) (int, error) {
	b.read.Store(true)
	return b.Reader.Read(p)
}

// Close returns an error if the body was closed before.
func (b *streamBody) Close() error {
	if b.closed.Swap(true) {
		return errors.New("already closed")
	}
	if c, ok := b.Reader.(io.Closer); ok {
		return c.Close()
	}
	return nil
}

// endpoints calls f for each known instance.
func (t *Transport) endpoints(f func(service string, e *lb.Endpoint)) {
	for name, service := range t.calledServices {
		for _, e := range service.Endpoints() {
			f(name, &e)
		}
	}
}

// inFlight returns the number of calls in flight to the service payments.
func inFlight(t *Transport) (n int) {
	t.endpoints(func(_ string, e *lb.Endpoint) { n += e.InFlight })
	return n
}

func checkNothingInFlight(t testing.TB, tr *Transport) {
	t.Helper()
	if n := inFlight(tr); n != 0 {
		t.Errorf("%d calls in flight, want 0", n)
	}
}

func eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	testutil.Eventually(t, 30*time.Second, func() error {
		if !ok() {
			return errors.New("not true: " + what)
		}
		return nil
	})
}

// readRequest reads the headers of a request from a connection.
func readRequest(c net.Conn) bool {
	var got strings.Builder
	b := make([]byte, 1024)
	for !strings.Contains(got.String(), "\r\n\r\n") {
		n, err := c.Read(b)
		got.Write(b[:n])
		if err != nil {
			return false
		}
	}
	return true
}

// inVirtualTime runs a subtest for HTTP/1 and for HTTP/2.
func inVirtualTime(t *testing.T, name string, f func(*testing.T, *testService, *protocol)) {
	for version, p := range protocols() {
		if p.tls == nil {
			t.Run(name+"/"+version, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { f(t, newTestService(t), p) })
			})
		}
	}
}
