package proxy

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testutil"
)

// targetsOf returns the URLs of a port as an instance and as another host.
func (f *fixture) targetsOf(port int) []string {
	f.register("payments", "p1", port)
	return []string{"http://payments/", fmt.Sprintf("http://127.0.0.1:%d/", port)}
}

// gunicorn closes an idle connection after 2 s.
//
// Slow: the test pauses for 2 s before each request, and real sockets rule out virtual time.
func TestIdleConnectionGoesToAGetButNotToAPost(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	port := serve(t, func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.RemoteAddr) })
	first := map[string]string{}
	for _, target := range f.targetsOf(port) {
		first[target] = f.get(target).body
	}
	gets := slices.Repeat([]string{http.MethodGet}, testutil.ShortOr(1, 3))
	for _, method := range append(gets, http.MethodPost) {
		time.Sleep(2 * time.Second)
		for target, address := range first {
			reused := f.do(f.request(method, target, nil)).body == address
			if reused != (method == http.MethodGet) {
				t.Errorf("%s %s has used the first connection: %t", method, target, reused)
			}
		}
	}
}

const shortResponse = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"

func TestPostAvoidsAConnectionThatTheInstanceHasClosed(t *testing.T) {
	f := newFixture(t)
	closed := make(chan struct{}, 1)
	port := serveTCP(t, func(conn *net.TCPConn) {
		if r, err := http.ReadRequest(bufio.NewReader(conn)); err == nil {
			_, _ = io.Copy(io.Discard, r.Body)
			fmt.Fprint(conn, shortResponse)
			_ = conn.CloseWrite()
			newSocket(conn).awaitEmptyQueue()
			closed <- struct{}{}
		}
	})
	for _, target := range f.targetsOf(port) {
		for _, length := range []int{0, 9, maxKeptBody + 1, 9} {
			f.do(f.request(http.MethodPost, target, strings.NewReader(flood[:length]))).want("ok")
			<-closed
		}
	}
}

func TestResendAfterAnIdleConnectionNeedsNoBudget(t *testing.T) {
	f := newFixture(t)
	port := serveTCP(t, func(conn *net.TCPConn) {
		reader := bufio.NewReader(conn)
		if r, err := http.ReadRequest(reader); err == nil {
			expect(t, r.Body, "data")
			fmt.Fprint(conn, shortResponse)
			_, _ = reader.ReadByte() // The connection ends when the next request arrives.
		}
	})
	for _, target := range f.targetsOf(port) {
		for range 40 {
			f.do(f.request(http.MethodPut, target, strings.NewReader("data"))).want("ok")
		}
	}
}

// secureConn is like a connection with mutual TLS.
type secureConn struct{ *tls.Conn }

func (secureConn) SetLinger(int) error { return nil }

func TestBytesInTheBufferOfTLSAreFound(t *testing.T) {
	certificates := httptest.NewTLSServer(nil)
	certificates.Close()
	for _, extra := range []string{"", "forged"} {
		port := serveTCP(t, func(conn *net.TCPConn) {
			secure := tls.Server(conn, certificates.TLS)
			fmt.Fprint(secure, "first"+extra)
			_, _ = io.Copy(secure, secure)
		})
		raw := dial(t, fmt.Sprint("127.0.0.1:", port)).conn
		s := newSocket(secureConn{tls.Client(raw, &tls.Config{InsecureSkipVerify: true})}) //nolint:gosec // for tests
		expect(t, s, "first")
		if got := s.hasUnreadTLS(); got != (extra != "") {
			t.Errorf("with the extra bytes %q: got %t", extra, got)
		}
		if extra == "" { // The look must not spoil the connection.
			fmt.Fprint(s, "second")
			expect(t, s, "second")
		}
	}
}

func TestUpgradeToHTTP2IsNotHiddenInAList(t *testing.T) {
	header := http.Header{"Connection": {"Upgrade"}, "Upgrade": {"other, h2c"}}
	if got := offeredUpgrades(header); got != nil {
		t.Errorf("got %q, want no upgrade", got)
	}
}

// The instance sends the body only when the next request arrives, so no look at the socket could find it.
func TestBodyAfterHeadOrNotModifiedReachesNoOtherCaller(t *testing.T) {
	const forged = "HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\nforged"
	for method, status := range map[string]int{http.MethodHead: 200, http.MethodGet: 304} {
		f := newFixture(t)
		port := serveTCP(t, func(conn *net.TCPConn) {
			reader := bufio.NewReader(conn)
			for r, err := http.ReadRequest(reader); err == nil; r, err = http.ReadRequest(reader) {
				if r.URL.Path != "/file" {
					fmt.Fprint(conn, shortResponse)
					continue
				}
				fmt.Fprintf(conn, "HTTP/1.1 %d OK\r\nContent-Length: %d\r\n\r\n", status, len(forged))
				_, _ = reader.Peek(1)
				fmt.Fprint(conn, forged)
			}
		})
		for _, target := range f.targetsOf(port) {
			if got := f.do(f.request(method, target+"file", nil)).StatusCode; got != status {
				t.Errorf("%s: got status %d, want %d", method, got, status)
			}
			f.get(target).want("ok")
		}
	}
}

// The mesh needs the reset to tell a crash from an idle timeout. The kernel reports it only once, and
// here the write of the request gets it.
func TestResetBeforeTheRequestIsReportedAsAReset(t *testing.T) {
	port := listen(t, "127.0.0.1:0")
	conn, err := net.Dial("tcp", port.Addr().String())
	must(t, err)
	c := newInstanceConn(conn).(*instanceConn)
	defer c.Close()
	must(t, port.Close())
	testutil.Eventually(t, waitLimit, func() error {
		if c.socket.isConnected() {
			return errors.New("the connection is still open")
		}
		return nil
	})

	ctx := context.WithValue(t.Context(), callKey{}, &call{cancellation: &cancellation{}})
	_, err = c.RoundTrip(httptest.NewRequestWithContext(ctx, http.MethodGet, "http://payments/", nil))
	if !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("got %v, want a reset", err)
	}
}
