package proxy

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/musterhq/muster/clienttest"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
)

func TestMain(m *testing.M) {
	// After an early response, net/http sleeps for 500 ms, which is longer than goleak waits.
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("net/http.(*conn).closeWriteAndWait"))
}

// waitLimit limits each wait of a test. It is reached only if the test fails.
const waitLimit = 30 * time.Second

// fixture is a proxy and a registry on real sockets.
type fixture struct {
	*testing.T
	registry *clienttest.Server
	proxy    *Proxy
	address  string
	close    func(context.Context) error // of the proxy; only the first call has an effect
}

func newFixture(t *testing.T, options ...func(*Config)) *fixture {
	t.Helper()
	f := &fixture{T: t, registry: clienttest.NewServer()}
	t.Cleanup(f.registry.Close)
	config := Config{}
	for _, option := range options {
		option(&config)
	}
	if config.Client == nil {
		config.Client = f.registry.Client()
	}
	if config.HTTP == nil {
		config.HTTP = listen(t, "127.0.0.1:0")
	}
	var err error
	f.proxy, err = Start(config)
	must(t, err)
	f.address = fmt.Sprint("127.0.0.1:", portOf(config.HTTP))
	var once sync.Once
	f.close = func(ctx context.Context) (err error) {
		once.Do(func() { err = f.proxy.Close(ctx) })
		return err
	}
	t.Cleanup(func() { _ = f.close(t.Context()) }) // The context has ended, so this does not wait.
	return f
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func listen(t *testing.T, address string) *net.TCPListener {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", address)
	must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return l.(*net.TCPListener)
}

func portOf(l net.Listener) int { return l.Addr().(*net.TCPAddr).Port }

// closedPort is a port at which nothing listens.
const closedPort = 1

// serve serves HTTP/1 and cleartext HTTP/2, and returns the port.
func serve(t *testing.T, handler http.HandlerFunc) int {
	t.Helper()
	l, server := listen(t, "127.0.0.1:0"), &http.Server{Handler: handler, Protocols: new(http.Protocols)}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	go func() { _ = server.Serve(l) }()
	t.Cleanup(func() { _ = server.Close() })
	return portOf(l)
}

// serveTCP calls handle for each connection, closes it afterwards, and returns the port.
func serveTCP(t *testing.T, handle func(*net.TCPConn)) int {
	t.Helper()
	l := listen(t, "127.0.0.1:0")
	go func() {
		for conn, err := l.AcceptTCP(); err == nil; conn, err = l.AcceptTCP() {
			go func() {
				defer conn.Close()
				handle(conn)
			}()
		}
	}()
	return portOf(l)
}

func respondWith(text string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, text) }
}

func (f *fixture) register(service, id string, port int) {
	f.registry.Register(registry.Instance{Service: service, ID: id, Address: "127.0.0.1", Port: port})
}

// instance starts and registers an instance of the service payments.
func (f *fixture) instance(id string, handler http.HandlerFunc) {
	f.Helper()
	f.register("payments", id, serve(f.T, handler))
}

func (f *fixture) request(method, target string, body io.Reader) *http.Request {
	f.Helper()
	ctx, cancel := context.WithTimeout(f.Context(), waitLimit)
	f.Cleanup(cancel)
	r, err := http.NewRequestWithContext(ctx, method, target, body)
	must(f.T, err)
	return r
}

// open sends a request like an application whose http_proxy is set. The test closes the response.
func (f *fixture) open(r *http.Request) *http.Response {
	f.Helper()
	return f.openWith(&http.Transport{
		Proxy: http.ProxyURL(&url.URL{Scheme: "http", Host: f.address}), DisableCompression: true,
	}, r)
}

func (f *fixture) openWith(transport *http.Transport, r *http.Request) *http.Response {
	f.Helper()
	f.Cleanup(transport.CloseIdleConnections)
	response, err := transport.RoundTrip(r)
	must(f.T, err)
	f.Cleanup(func() { _ = response.Body.Close() })
	return response
}

// reply is a response that was read to its end.
type reply struct {
	*testing.T
	*http.Response
	body string
}

func (f *fixture) read(response *http.Response) reply {
	f.Helper()
	body, err := io.ReadAll(response.Body)
	must(f.T, err)
	return reply{f.T, response, string(body)}
}

func (f *fixture) do(r *http.Request) reply {
	f.Helper()
	return f.read(f.open(r))
}

func (f *fixture) get(target string) reply {
	f.Helper()
	return f.do(f.request(http.MethodGet, target, nil))
}

// getDirectly sends a request to the address of the proxy. host replaces the header Host, unless it is empty.
func (f *fixture) getDirectly(host, path string) reply {
	f.Helper()
	r := f.request(http.MethodGet, "http://"+f.address+path, nil)
	r.Host = cmp.Or(host, r.Host)
	return f.read(f.openWith(new(http.Transport), r))
}

func (r reply) want(body string) {
	r.Helper()
	if r.StatusCode != http.StatusOK || r.body != body || r.Header.Get("Proxy-Status") != "" {
		r.Fatalf("got %s with %v and the body %.200q, want status 200 and %.200q", r.Status, r.Header, r.body, body)
	}
}

// wantError checks an error of the proxy, whose cause must be in the header and in the body.
func (r reply) wantError(status int, name, cause string) {
	r.Helper()
	header := r.Header.Get("Proxy-Status")
	details, ok := strings.CutPrefix(header, "muster; error="+name+`; details="`)
	if r.StatusCode != status || !ok || !strings.Contains(details, cause) || !strings.Contains(r.body, cause) {
		r.Fatalf("got %s with Proxy-Status %q and the body %q, want status %d, %s and %q", r.Status, header, r.body,
			status, name, cause)
	}
}

// rawConn is a connection on which a test writes and reads text.
type rawConn struct {
	*testing.T
	conn   *net.TCPConn
	reader *bufio.Reader
}

func dial(t *testing.T, address string) rawConn {
	t.Helper()
	conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", address)
	must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	must(t, conn.SetDeadline(time.Now().Add(waitLimit)))
	return rawConn{t, conn.(*net.TCPConn), bufio.NewReader(conn)}
}

func (c rawConn) send(text string) rawConn {
	c.Helper()
	_, err := io.WriteString(c.conn, text)
	must(c.T, err)
	return c
}

// response reads the headers of a response.
func (c rawConn) response() *http.Response {
	c.Helper()
	response, err := http.ReadResponse(c.reader, nil)
	must(c.T, err)
	return response
}

// rest reads until the other side has closed the connection.
func (c rawConn) rest() string {
	c.Helper()
	text, err := io.ReadAll(c.reader)
	must(c.T, err)
	return string(text)
}

// wantReset reads until the connection ends, which must be by a reset.
func (c rawConn) wantReset() {
	c.Helper()
	if text, err := io.ReadAll(c.reader); !errors.Is(err, syscall.ECONNRESET) {
		c.Fatalf("read %q and the error %v, want a reset", text, err)
	}
}

// expect reads as many bytes as want has, and compares them.
func expect(t *testing.T, r io.Reader, want string) {
	t.Helper()
	got := make([]byte, len(want))
	if _, err := io.ReadFull(r, got); err != nil || string(got) != want {
		t.Fatalf("read %q and the error %v, want %q", got, err, want)
	}
}

func eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	testutil.Eventually(t, waitLimit, func() error {
		if !condition() {
			return errors.New("want that " + what)
		}
		return nil
	})
}

func expired(t *testing.T) context.Context {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	return ctx
}
