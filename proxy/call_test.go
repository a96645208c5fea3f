package proxy

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testutil"
)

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
		// The proxy ends a canceled call when it has sent the request, which the instance may not have read yet.
		testutil.Eventually(t, 10*time.Second, func() error {
			if n := calls.Load(); n < 30 {
				return fmt.Errorf("%s: the instance got %d of 30 calls", reaction, n)
			}
			return nil
		})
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

// The calls of a connection share their cancellation.
func TestLaterRequestOfAConnectionIsDeliveredAndThenCanceled(t *testing.T) {
	f := newFixture(t)
	canceled := make(chan struct{})
	f.instance("p1", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Connection", "close") // So the next request has to wait for a connection.
		if r.Method == http.MethodPost {
			<-r.Context().Done()
			canceled <- struct{}{}
		}
	})
	for range 20 {
		conn := dial(t, f.address)
		f.read(conn.send("GET / HTTP/1.1\r\nHost: payments\r\n\r\n").response()).want("")
		must(t, conn.send("POST / HTTP/1.1\r\nHost: payments\r\n\r\n").conn.CloseWrite())
		f.read(conn.response()).wantError(http.StatusBadGateway, "http_request_error", "caller closed")
		select {
		case <-canceled:
		case <-time.After(waitLimit):
			t.Fatal("the instance has not got the request and its end")
		}
	}
}
