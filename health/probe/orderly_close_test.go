//go:build linux

package probe_test

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http/httptest"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/registry"
)

func TestConnectionIsClosedInOrder(t *testing.T) {
	server := httptest.NewTLSServer(nil) // for its certificate
	defer server.Close()
	const complete = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
	for name, c := range map[string]struct {
		check    registry.Check
		response string
	}{
		"TCP":              {registry.Check{Type: registry.CheckTCP}, "220 ready\r\n"},
		"HTTP":             {registry.Check{Type: registry.CheckHTTP}, complete},
		"HTTPS":            {registry.Check{Type: registry.CheckHTTP, TLS: true, TLSSkipVerify: true}, complete},
		"invalid response": {registry.Check{Type: registry.CheckHTTP}, "SSH-2.0\r\n"},
		// an invalid frame
		"gRPC": {registry.Check{Type: registry.CheckGRPC}, "\x00\x00\x00\x00\x00\x00\x00\x00\x00"},
	} {
		ended := make(chan error, 1)
		address := startTCP(t, func(conn net.Conn) {
			if c.check.TLS {
				conn = tls.Server(conn, &tls.Config{Certificates: server.TLS.Certificates})
			}
			defer conn.Close()
			_, _ = conn.Read(make([]byte, 1))
			_, _ = io.WriteString(conn, c.response)
			_, err := io.Copy(io.Discard, conn)
			for n := 0; n < 100 && err == nil; n++ { // A closed socket would respond with a reset.
				_, err = conn.Write(make([]byte, 1<<10))
			}
			ended <- err
		})
		to := target(t, address, c.check)
		to.Close = true
		newProber(t, probe.Config{}).Probe(t.Context(), to)
		if err := <-ended; err != nil {
			t.Errorf("%s: the server got the error %v", name, err)
		}
	}
}

func TestConnectionIsResetAfterATimeout(t *testing.T) {
	for _, kind := range []registry.CheckType{registry.CheckHTTP, registry.CheckGRPC} {
		ended := make(chan error, 1)
		address := startTCP(t, func(conn net.Conn) {
			defer conn.Close()
			_, err := io.Copy(io.Discard, conn)
			ended <- err
		})
		check := registry.Check{Type: kind, Timeout: registry.Duration(500 * time.Millisecond)}
		expect(t, newProber(t, probe.Config{}), target(t, address, check), probe.Timeout, "no response within 500ms")
		if err := <-ended; !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("%s: the server got the error %v, want a reset", kind, err)
		}
	}
}
