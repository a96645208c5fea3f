package proxy

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/client/mesh"
	"github.com/musterhq/muster/internal/client/outcome"
	"github.com/musterhq/muster/registry"
)

func TestErrorsNameTheirCause(t *testing.T) {
	f := newFixture(t)
	respond := func(text string) int {
		return serveTCP(t, func(conn *net.TCPConn) {
			_, _ = conn.Read(make([]byte, 1024))
			_, _ = io.WriteString(conn, text)
		})
	}
	f.register("refusing", "r1", closedPort)
	f.register("closing", "c1", respond(""))
	f.register("babbling", "b1", respond("\x00\"ÿ\\ is no HTTP\r\n\r\n"))
	f.register("sick", "s1", closedPort)
	f.registry.ReportHealth("sick", "s1", "", registry.Unhealthy)

	for _, test := range []struct {
		target      string
		status      int
		name, cause string
	}{
		{"http://missing", 503, "destination_not_found", "missing"},
		{"http://a+b.service.muster", 503, "destination_not_found", "not a valid name"},
		{"http://sick", 503, "destination_unavailable", "reported by the test"},
		{"http://refusing", 502, "connection_refused", "instance r1 at 127.0.0.1:1"},
		{"http://closing", 502, "connection_terminated", "instance c1"},
		{"http://babbling", 502, "http_protocol_error", "malformed"},
		{"http://127.0.0.1:1", 502, "connection_refused", "host 127.0.0.1:1"},
		{"ftp://closing", 502, "http_request_error", "use CONNECT"},
		{"http:http://other", 502, "http_request_error", "must be a path"},
	} {
		f.read(dial(t, f.address).send("GET "+test.target+"/ HTTP/1.1\r\nHost: closing\r\n\r\n").response()).
			wantError(test.status, test.name, test.cause)
	}
}

func TestTryTimeoutIs504(t *testing.T) {
	f := newFixture(t)
	f.registry.SetPolicy(registry.Policy{Service: "payments", TryTimeout: registry.Duration(50 * time.Millisecond)})
	f.instance("p1", func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	f.get("http://payments/").wantError(http.StatusGatewayTimeout, "http_response_timeout", "per-try timeout")
}

// These errors can't be caused on loopback, or only slowly.
func TestClassify(t *testing.T) {
	dialError := func(err error) error {
		return &mesh.TryError{Err: outcome.OfDial(&net.OpError{Op: "dial", Err: err}).AsError()}
	}
	for _, test := range []struct {
		err  error
		want proxyError
	}{
		{dialError(os.ErrDeadlineExceeded), proxyError{"connection_timeout", 504}},
		{dialError(&net.DNSError{IsTimeout: true}), proxyError{"dns_timeout", 504}},
		{dialError(&net.DNSError{IsNotFound: true}), proxyError{"dns_error", 502}},
		{dialError(syscall.EHOSTUNREACH), proxyError{"destination_ip_unroutable", 502}},
		{dialError(syscall.EMFILE), proxyError{"proxy_internal_error", 502}},
		{fmt.Errorf("mesh: %w", breaker.ErrOpen), proxyError{"destination_unavailable", 503}},
		{fmt.Errorf("lookup: %w", client.ErrForbidden), proxyError{"proxy_configuration_error", 502}},
	} {
		if got := classify(test.err); got != test.want {
			t.Errorf("%v: got %v, want %v", test.err, got, test.want)
		}
	}
}

// An error can quote what a caller or an instance has sent.
func FuzzProxyStatusIsWellFormed(f *testing.F) {
	f.Add("plain")
	f.Add("a \"quote\", a \\, a\r\nline, \x7f, ÿ and \xff")
	wellFormed := regexp.MustCompile(`^muster; error=[a-z_]+; details="([ !#-\[\]-~]|\\["\\])*"$`)
	f.Fuzz(func(t *testing.T, cause string) {
		w := httptest.NewRecorder()
		r := new(http.Request).WithContext(withCaller(t.Context(), new(callerConn)))
		writeError(w, r, errors.New(cause))
		if header := w.Header().Get("Proxy-Status"); !wellFormed.MatchString(header) || len(header) > 3*maxDetails {
			t.Errorf("got %q, want a short list of RFC 9651", header)
		}
	})
}
