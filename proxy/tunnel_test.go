package proxy

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
)

// greeter speaks first, echoes until the caller has closed its sending side, and then says "bye".
func greeter(name string) func(*net.TCPConn) {
	return func(conn *net.TCPConn) {
		fmt.Fprint(conn, name)
		_, _ = io.Copy(conn, conn)
		fmt.Fprint(conn, "bye")
	}
}

// newTCPFixture returns a proxy with a port for the service postgres.
func newTCPFixture(t *testing.T) (_ *fixture, port *net.TCPListener) {
	port = listen(t, "127.0.0.1:0")
	return newFixture(t, func(c *Config) { c.TCP = map[*net.TCPListener]string{port: "postgres"} }), port
}

// awaitInstances waits until the cache has a number of instances of postgres.
func (f *fixture) awaitInstances(want int) {
	eventually(f.T, "the proxy knows the instances", func() bool {
		_, cached := f.proxy.client.Age("postgres")
		if !cached {
			return false
		}
		instances, _ := f.proxy.client.Discover(f.Context(), "postgres")
		return len(instances) == want
	})
}

func TestTCPConnectionsAreBalanced(t *testing.T) {
	f, port := newTCPFixture(t)
	f.register("postgres", "a", serveTCP(t, greeter("a")))
	f.register("postgres", "b", serveTCP(t, greeter("b")))
	f.register("postgres", "dead", closedPort)
	f.awaitInstances(3)
	f.registry.Stop() // before the first connection

	var conns []rawConn
	var names string
	for range 6 {
		conn := dial(t, port.Addr().String())
		name, err := conn.reader.ReadByte()
		must(t, err)
		conns, names = append(conns, conn), names+string(name)
	}
	if strings.Count(names, "a") != 3 {
		t.Errorf("the connections went to %s, want three to each instance", names)
	}
	for _, conn := range conns {
		must(t, conn.send("query").conn.CloseWrite())
		if got := conn.rest(); got != "querybye" {
			t.Errorf("got %q, want querybye", got)
		}
	}
}

func TestTCPPortDoesNotConnectToItself(t *testing.T) {
	f, port := newTCPFixture(t)
	f.register("postgres", "self", portOf(port))
	f.awaitInstances(1)
	if got := dial(t, port.Addr().String()).rest(); got != "" {
		t.Errorf("got %q, want a closed connection", got)
	}
	f.wantMetrics(`muster_proxy_tunnels_total{service="postgres"} 1`, `muster_proxy_errors_total{service="postgres",type="destination_unavailable"} 1`)
}

func TestTunnelToAnotherPortLeadsToAnInstance(t *testing.T) {
	f := newFixture(t)
	f.register("postgres", "a", serveTCP(t, greeter("a")))
	conn := dial(t, f.address).send("CONNECT postgres:5432 HTTP/1.1\r\n\r\nearly")
	expect(t, conn.reader, "HTTP/1.1 200 OK\r\n\r\naearly")
	must(t, conn.conn.CloseWrite())
	if got := conn.rest(); got != "bye" {
		t.Errorf("got %q, want bye", got)
	}

	f.register("redis", "dead", closedPort)
	f.read(dial(t, f.address).send("CONNECT redis:6379 HTTP/1.1\r\n\r\n").response()).
		wantError(http.StatusBadGateway, "connection_refused", "instance dead")
	f.read(dial(t, f.address).send("CONNECT missing:80 HTTP/1.1\r\n\r\n").response()).
		wantError(http.StatusServiceUnavailable, "destination_not_found", "missing")
}

func TestEachRequestInATunnelToPort80IsBalanced(t *testing.T) {
	f := newFixture(t)
	f.instance("p1", respondWith("p1"))
	f.instance("p2", respondWith("p2"))
	conn := dial(t, f.address).send("CONNECT payments:80 HTTP/1.1\r\n\r\n")
	expect(t, conn.reader, "HTTP/1.1 200 OK\r\n\r\n")
	served := map[string]bool{}
	eventually(t, "both instances have served calls", func() bool {
		served[f.read(conn.send("GET / HTTP/1.1\r\nHost: payments\r\n\r\n").response()).body] = true
		return served["p1"] && served["p2"]
	})
	f.read(conn.send("CONNECT payments:80 HTTP/1.1\r\n\r\n").response()).wantError(http.StatusBadGateway, "http_request_error", "tunnel")
}
