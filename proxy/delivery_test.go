package proxy

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
)

func TestCallAvoidsAConnectionThatAnotherHasHalfClosed(t *testing.T) {
	f := newFixture(t)
	f.register("payments", "p1", serveTCP(t, func(conn *net.TCPConn) {
		r, err := http.ReadRequest(bufio.NewReader(conn))
		if err != nil {
			return
		}
		n, _ := io.Copy(io.Discard, r.Body)
		_, _ = io.Copy(io.Discard, conn)
		fmt.Fprintf(conn, "HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\n%6d", n)
		<-t.Context().Done() // So net/http keeps the connection.
	}))
	for _, length := range []int{0, 0, 9, maxKeptBody, maxKeptBody + 1} {
		conn := dial(t, f.address).send(fmt.Sprintf("POST / HTTP/1.1\r\nHost: payments\r\nContent-Length: %d\r\n\r\n%s",
			length, flood[:length]))
		must(t, conn.conn.CloseWrite())
		f.read(conn.response()).want(fmt.Sprintf("%6d", length))
	}
}

// Many servers take a half-close for a cancellation.
// Their reaction is no reason to send the request again, nor to avoid them.
func TestCallerThatLeavesCausesNoRetryAndOpensNoBreaker(t *testing.T) {
	for _, reaction := range []string{"/close", "/respond"} {
		f := newFixture(t)
		var calls atomic.Int64
		f.instance("p1", func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/" {
				return
			}
			calls.Add(1)
			if <-r.Context().Done(); reaction == "/close" {
				panic(http.ErrAbortHandler)
			}
			w.WriteHeader(http.StatusServiceUnavailable)
		})
		f.get("http://payments/").want("") // On a connection that was used before, net/http retries by itself.
		var callers []rawConn
		for range 30 {
			conn := dial(t, f.address).send("GET " + reaction + " HTTP/1.1\r\nHost: payments\r\n\r\n")
			must(t, conn.conn.CloseWrite())
			callers = append(callers, conn)
		}
		for _, conn := range callers {
			conn.rest()
		}
		if metrics := f.getDirectly("", "/metrics").body; calls.Load() != 30 ||
			strings.Contains(metrics, "breaker open") {
			t.Errorf("%s: the instance got %d calls, want 30 and no open breaker:\n%s", reaction, calls.Load(), metrics)
		}
	}
}

func TestErrorOfTheProxyFollowsAWholeUpload(t *testing.T) {
	f := newFixture(t)
	conn := dial(t, f.address).
		send(fmt.Sprintf("POST / HTTP/1.1\r\nHost: orders\r\nContent-Length: %d\r\n\r\n", len(flood))).send(flood)
	f.read(conn.response()).wantError(http.StatusServiceUnavailable, "destination_not_found", "orders")
}
