package http

import (
	"crypto/tls"
	"io"
	"log/slog"
	nethttp "net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/memnet"
	"github.com/musterhq/muster/node"
)

// http2Node is a server for HTTPS.
type http2Node struct {
	*fixture
	pipes   memnet.Network
	address string
}

func testHTTP2(t *testing.T, test func(t *testing.T, n *http2Node), options ...func(*node.Config)) {
	synctest.Test(t, func(t *testing.T) {
		dir, err := auth.OpenNodeDir(testutil.NewPKI(t)+"/n1", slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		n := &http2Node{fixture: newFixture(t, options...)}
		listener := n.pipes.Listen()
		n.address = listener.Addr().String()
		go n.server.ServeTLS(listener, dir.APIConfig()) //nolint:errcheck // ends with the shutdown
		defer n.server.Shutdown(t.Context())
		test(t, n)
	})
}

// connect opens an HTTP/2 connection, on which the node can send 64 KiB for each stream before the test reads them.
func (n *http2Node) connect() *nethttp.ClientConn {
	n.Helper()
	transport := &nethttp.Transport{
		DialContext:       n.pipes.DialContext,
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true, NextProtos: []string{api.PreferHTTP2}},
		ForceAttemptHTTP2: true,
		HTTP2:             &nethttp.HTTP2Config{MaxReceiveBufferPerStream: 64 << 10},
	}
	conn, err := transport.NewClientConn(n.Context(), "https", n.address)
	if err != nil {
		n.Fatal(err)
	}
	n.Cleanup(func() { _ = conn.Close() })
	synctest.Wait()
	return conn
}

func (n *http2Node) send(conn *nethttp.ClientConn, method, target, body string) (*nethttp.Response, error) {
	r, err := nethttp.NewRequest(method, "https://"+n.address+target, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	return conn.RoundTrip(r)
}

// open returns the body of a response with status 200.
func (n *http2Node) open(conn *nethttp.ClientConn, method, target, body string) io.Reader {
	n.Helper()
	response, err := n.send(conn, method, target, body) //nolint:bodyclose // Cleanup does.
	if err != nil {
		n.Fatalf("%s %s: %v", method, target, err)
	}
	n.Cleanup(func() { _ = response.Body.Close() })
	if response.StatusCode != 200 || response.ProtoMajor != 2 {
		n.Fatalf("%s %s: %s with %s, want 200 with HTTP/2", method, target, response.Status, response.Proto)
	}
	return response.Body
}

func TestOnlyClientsThatAskGetHTTP2(t *testing.T) {
	testHTTP2(t, func(t *testing.T, n *http2Node) {
		for offered, want := range map[string]string{
			"":                               "",
			"h2 http/1.1":                    "http/1.1",
			"h2":                             "h2",
			api.PreferHTTP2 + " h2 http/1.1": "h2",
			api.PreferHTTP2 + " http/1.1":    "http/1.1",
		} {
			socket, _ := n.pipes.DialContext(t.Context(), "tcp", n.address)
			conn := tls.Client(socket, &tls.Config{InsecureSkipVerify: true, NextProtos: strings.Fields(offered)})
			err := conn.Handshake()
			if got := conn.ConnectionState().NegotiatedProtocol; err != nil || got != want {
				t.Errorf("a client that offers %q gets %q and %v, want %q", offered, got, err, want)
			}
			_ = socket.Close()
		}
	})
}

func TestUnreadWatchDoesNotHoldBackHeartbeats(t *testing.T) {
	testHTTP2(t, func(t *testing.T, n *http2Node) {
		n.registerLarge("large", 200)
		conn := n.connect()
		watch := n.open(conn, "GET", "/v1/watch?service=large", "")
		start := time.Now()
		_, err := io.ReadAll(n.open(conn, "POST", api.PathHeartbeats, heartbeatsOf(3000))) // more than one window
		if took := time.Since(start); err != nil || took > time.Second {
			t.Errorf("the heartbeats have ended with %v after %s", err, took)
		}

		time.Sleep(eventTimeout + time.Second)
		n.wantRefusals("slow_client", 1)
		if _, err := io.ReadAll(watch); err == nil || n.reserved("request_memory") > 0 {
			t.Errorf("the watch has ended with %v, want an error and no reserved memory", err)
		}
		n.open(conn, "GET", "/healthz", "")
	})
}

func TestHTTP2RequestsMayWaitLong(t *testing.T) {
	testHTTP2(t, func(t *testing.T, n *http2Node) {
		conn := n.connect()
		watch := n.open(conn, "GET", "/v1/watch?service=payments", "")
		time.AfterFunc(9*time.Minute, func() { n.register("payments", "p1") })
		n.open(conn, "GET", "/v1/services?min_index=1&wait=10m", "")

		start := time.Now() // net/http gives a client a second to read its GOAWAY.
		if err := n.server.Shutdown(t.Context()); err != nil || time.Since(start) > 2*time.Second {
			t.Errorf("Shutdown returned %v after %s, want no error within 2s", err, time.Since(start))
		}
		if events, err := io.ReadAll(watch); err != nil || !strings.Contains(string(events), "p1") {
			t.Errorf("the watch has ended with %v, want its events until the shutdown", err)
		}
	})
}

func TestStreamsCountAsConnections(t *testing.T) {
	testHTTP2(t, func(t *testing.T, n *http2Node) {
		modest, greedy := n.connect(), n.connect()
		n.open(modest, "GET", "/v1/watch?service=a", "")
		for range 7 {
			time.Sleep(time.Millisecond)
			n.open(greedy, "GET", "/v1/watch?service=a", "")
		}
		n.wantRefusals("connections", 0)
		if _, err := n.send(greedy, "GET", "/v1/watch?service=a", ""); err == nil { //nolint:bodyclose // There is none.
			t.Error("the eleventh of ten connections and streams was served")
		}
		n.wantRefusals("connections", 1)
		for range 20 {
			_, _ = io.ReadAll(n.open(modest, "GET", "/healthz", ""))
			synctest.Wait()
		}
	}, func(c *node.Config) { c.MaxConnections = 10 })
}

func TestHTTP2AllowsNoLongHeaders(t *testing.T) {
	testHTTP2(t, func(t *testing.T, n *http2Node) {
		conn := n.connect()
		n.open(conn, "GET", "/v1/watch?"+strings.Repeat("&service=a", 900), "")
		target := "/v1/watch?" + strings.Repeat("&service="+strings.Repeat("a", 30), 900)
		if _, err := n.send(conn, "GET", target, ""); err == nil { //nolint:bodyclose // There is none.
			t.Error("the settings of the node allow the longest URL of a watch")
		}
	})
}
