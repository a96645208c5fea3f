package proxy

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
)

func TestCloseFinishesRequestsAndWaitsForTunnels(t *testing.T) {
	f, port := newTCPFixture(t)
	began, finish := make(chan struct{}), make(chan struct{})
	f.instance("p1", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/slow" {
			close(began)
			<-finish
		}
		fmt.Fprint(w, "paid")
	})
	f.register("postgres", "a", serveTCP(t, greeter("a")))
	f.awaitInstances(1)
	f.get("http://payments/").want("paid") // Its connection stays open, and is idle.
	slow, tunnel := dial(t, f.address).send("POST /slow HTTP/1.1\r\nHost: payments\r\n\r\n"), dial(t, port.Addr().String())
	expect(t, tunnel.reader, "a")
	<-began

	closed := make(chan error, 1)
	go func() { closed <- f.close(t.Context()) }()
	eventually(t, "new connections are refused", func() bool {
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", f.address)
		return err != nil || conn.Close() != nil
	})
	close(finish)
	f.read(slow.response()).want("paid")
	slow.rest()
	expect(t, tunnel.send("still open").reader, "still open")
	must(t, tunnel.conn.CloseWrite())
	if got := tunnel.rest(); got != "bye" {
		t.Errorf("the tunnel has ended with %q, want bye", got)
	}
	must(t, <-closed)
}

func TestCloseEndsWhatIsLeftAtItsLimit(t *testing.T) {
	f, port := newTCPFixture(t)
	f.instance("p1", func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Upgrade") != "" {
			echoAfterUpgrade(w, r)
			return
		}
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	})
	f.register("postgres", "a", serveTCP(t, greeter("a")))
	f.awaitInstances(1)
	socket, tunnel := dial(t, f.address).send(upgradeRequest), dial(t, port.Addr().String())
	socket.response()
	expect(t, tunnel.reader, "a")
	stream := f.open(f.request(http.MethodGet, "http://payments/events", nil))

	if err := f.close(expired(t)); err == nil || !strings.HasSuffix(err.Error(), ": 3") {
		t.Errorf("got %v, want an error about 3 connections", err)
	}
	socket.rest()
	tunnel.rest()
	if _, err := io.ReadAll(stream.Body); err == nil {
		t.Error("the stream looks complete")
	}
}
