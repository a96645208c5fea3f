package probe_test

import (
	"bufio"
	"crypto/x509"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/registry"
)

func TestHTTPStatusAndBody(t *testing.T) {
	address := startHTTP(t, func(w http.ResponseWriter, r *http.Request) {
		var code, padding int
		_, _ = fmt.Sscanf(r.URL.RawQuery, "%d-%d", &code, &padding)
		w.WriteHeader(code)
		if code != http.StatusNoContent {
			fmt.Fprint(w, strings.Repeat(" ", padding), "all is well, secretly")
		}
	})
	p := newProber(t, probe.Config{Guard: probe.Guard{Allow: loopback}})
	for _, c := range []struct {
		query, body string
		status      int
		outcome     probe.Outcome
		output      string
	}{
		{"200-0", "", 0, probe.Passed, "200 OK"},
		{"299-0", "", 0, probe.Passed, "299"},
		{"204-0", "", 204, probe.Passed, "204 No Content"},
		{"200-0", "", 204, probe.Failed, "200 OK, expected 204"},
		{"503-0", "", 0, probe.Failed, "503 Service Unavailable"},
		{"503-0", "", 503, probe.Passed, "503 Service Unavailable"},
		{"429-0", "", 0, probe.Warning, "429 Too Many Requests"},
		{"429-0", "", 429, probe.Passed, "429 Too Many Requests"},
		{"200-0", "well", 0, probe.Passed, "200 OK"},
		{"200-4090", "all is", 0, probe.Passed, "200 OK"},
		{
			"200-4091", "all is", 0, probe.Failed,
			"200 OK, but the expected string is not in the first 4096 bytes of the body",
		},
		{"200-0", "ill", 0, probe.Failed, "200 OK, but the expected string is not in the first 4096 bytes of the body"},
	} {
		for range 2 { // on a new and on a reused connection
			check := registry.Check{
				Type: registry.CheckHTTP, Path: "/?" + c.query, ExpectBody: c.body, ExpectStatus: c.status,
			}
			expect(t, p, target(t, address, check), c.outcome, c.output)
		}
	}
}

func TestHTTPRequest(t *testing.T) {
	requests := make(chan *http.Request, 1)
	address := startHTTP(t, func(_ http.ResponseWriter, r *http.Request) { requests <- r })
	p := newProber(t, probe.Config{UserAgent: "muster/1"})
	send := func(c registry.Check) *http.Request {
		c.Type = registry.CheckHTTP
		expect(t, p, target(t, address, c), probe.Passed, "200 OK")
		return <-requests
	}
	r := send(registry.Check{Path: "/deep%2Fdown?a=b", Method: "put", Headers: map[string]string{"x-one": "1"}})
	if r.RequestURI != "/deep%2Fdown?a=b" || r.Method != "PUT" || r.Header.Get("X-One") != "1" || r.Host != address ||
		r.Close || r.UserAgent() != "muster/1" || r.ContentLength != 0 || r.Header.Values("Idempotency-Key") != nil {
		t.Errorf("%+v; want the request that the check defines, from muster/1", r)
	}
	if r = send(registry.Check{
		Method: "HEAD", Headers: map[string]string{"user-agent": "mine"},
	}); r.UserAgent() != "mine" {
		t.Errorf("%+v; want the user agent mine", r)
	}
	if r = send(registry.Check{Headers: map[string]string{"muster-check": ""}}); r.Header.Get("Muster-Check") != "1" {
		t.Errorf("%+v; want the header Muster-Check: 1, which a check can't replace", r)
	}
	if r = send(registry.Check{Interval: registry.Duration(time.Minute)}); !r.Close {
		t.Error("the connection is kept for a minute")
	}
}

func TestRedirectToAnotherPortIsNotFollowed(t *testing.T) {
	var dialed atomic.Int32
	inside := startTCP(t, func(conn net.Conn) { dialed.Add(1); _ = conn.Close() })
	p := newProber(t, probe.Config{})
	address := startHTTP(t, func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, "http://"+inside+"/", http.StatusFound)
	})
	check := registry.Check{Type: registry.CheckHTTP}
	expect(t, p, target(t, address, check), probe.Failed, notFollowed)
	check.ExpectStatus = http.StatusFound
	expect(t, p, target(t, address, check), probe.Passed, "302 Found")
	if dialed.Load() > 0 {
		t.Error("the target of the redirect was dialed")
	}
}

// The output must not contain what the server sent, because it need not be an HTTP server.
func TestInvalidHTTPResponseFails(t *testing.T) {
	p := newProber(t, probe.Config{})
	const closed, invalid = "connection closed before the response was complete", "invalid response"
	for name, c := range map[string]struct{ response, output string }{
		"nothing":          {"", closed},
		"another protocol": {"SSH-2.0-secret\r\n", invalid},
		"endless header":   {"HTTP/1.1 200 OK\r\nX: " + strings.Repeat("x", 70<<10), invalid},
		"incomplete head":  {"HTTP/1.1 200 OK\r\nX: x", closed},
		"incomplete body":  {"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nhalf", closed},
		"upgrade":          {"HTTP/1.1 101 Switching Protocols\r\n\r\n", "101 Switching Protocols"},
	} {
		t.Run(name, func(t *testing.T) {
			address := startTCP(t, func(conn net.Conn) {
				defer conn.Close()
				_, _ = http.ReadRequest(bufio.NewReader(conn))
				fmt.Fprint(conn, c.response)
			})
			expect(t, p, target(t, address, registry.Check{Type: registry.CheckHTTP}), probe.Failed, c.output)
		})
	}
}

func TestCertificateIsVerified(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	address := server.Listener.Addr().String()
	_, port, _ := net.SplitHostPort(address)
	roots := x509.NewCertPool()
	roots.AddCert(server.Certificate())
	c := registry.Check{Type: registry.CheckHTTP, TLS: true}

	trusting := newProber(t, probe.Config{Roots: roots})
	expect(t, trusting, target(t, address, c), probe.Passed, "200 OK")
	expect(t, trusting, target(t, "localhost:"+port, c), probe.Failed,
		"TLS: the certificate is not valid for localhost")
	named := target(t, address, c) // It must not use the connection that was verified for another name.
	named.Check.Headers = map[string]string{"Host": "shop.test:8443"}
	expect(t, trusting, named, probe.Failed, "TLS: the certificate is not valid for shop.test")
	named.ServerName = "example.com"
	expect(t, trusting, named, probe.Passed, "200 OK")
	other := newProber(t, probe.Config{Roots: x509.NewCertPool()})
	expect(t, other, target(t, address, c), probe.Failed, "TLS: the certificate is signed by an unknown CA")
	c.TLSSkipVerify = true
	expect(t, other, target(t, address, c), probe.Passed, "200 OK")

	plain := startHTTP(t, func(http.ResponseWriter, *http.Request) {})
	expect(t, trusting, target(t, plain, c), probe.Failed, "TLS handshake failed or the response was invalid")
	c.TLS, c.TLSSkipVerify = false, false
	expect(t, trusting, target(t, address, c), probe.Failed, "400 Bad Request")
}

func TestConnectionIsReused(t *testing.T) {
	var connections atomic.Int32
	var hang atomic.Bool
	release := make(chan struct{})
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if hang.Load() {
			<-release
		}
		_, _ = w.Write(make([]byte, 100<<10)) // The check must read more than it evaluates.
	}))
	server.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew {
			connections.Add(1)
		}
	}
	server.Start()
	defer server.Close()
	defer close(release)
	p := newProber(t, probe.Config{})
	for _, method := range []string{http.MethodGet, http.MethodPut} {
		connections.Store(0)
		to := target(t, server.Listener.Addr().String(), registry.Check{Type: registry.CheckHTTP, Method: method})
		check := func(want int32, doing string) {
			t.Helper()
			expect(t, p, to, probe.Passed, "200 OK")
			if n := connections.Load(); n != want {
				t.Errorf("%d connections after %s, want %d", n, doing, want)
			}
		}
		to.Close = true
		check(1, "the first check") // or an earlier one is reused
		to.Close = false
		check(2, "a check with Close")
		check(2, "a check without")
		server.CloseClientConnections()
		check(3, "the server closed the idle connection")

		hang.Store(true)
		to.Check.Timeout = registry.Duration(500 * time.Millisecond)
		expect(t, p, to, probe.Timeout, "no response within 500ms")
		hang.Store(false)
		to.Check.Timeout = registry.Duration(10 * time.Second)
		check(4, "a timeout")
		server.CloseClientConnections()
	}
}
