package proxy

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
)

func TestHostNamesTheService(t *testing.T) {
	f := newFixture(t)
	echo := func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.Host, " ", r.RequestURI) }
	f.instance("p1", echo)
	f.register("payments.eu", "p1", serve(t, echo))

	f.getDirectly("payments", "/charge").want("payments /charge")
	f.getDirectly("payments", "/metrics").want("payments /metrics")
	f.get("http://payments/charge").want("payments /charge")
	f.get("http://payments:8080/charge").want("payments:8080 /charge")
	f.get("http://payments.eu.service.muster/").want("payments.eu.service.muster /")
	f.getDirectly("", "/charge").wantError(http.StatusBadGateway, "http_request_denied", "Host: payments")
}

func TestSpellingsOfAHostShareConnections(t *testing.T) {
	f := newFixture(t)
	f.instance("p1", func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.RemoteAddr) })
	addresses := map[string]bool{}
	hosts := []string{"payments", "payments:1", "payments:2", "payments.service.muster", "payments.SERVICE.muster", "payments.service.muster."}
	for _, host := range hosts {
		addresses[f.get("http://"+host).body] = true
	}
	if len(addresses) > 2 { // A slow machine may let one connection expire.
		t.Errorf("the instance was called from %v, want one connection", addresses)
	}
}

func TestOtherHostsAreCalledDirectlyOnLoopback(t *testing.T) {
	f := newFixture(t)
	f.registry.Stop()
	other := fmt.Sprint("127.0.0.1:", serve(t, respondWith("other")))
	f.get("http://" + other).want("other")
	f.getDirectly(other, "/").want("other")

	tunnel := dial(t, f.address).send("CONNECT " + other + " HTTP/1.1\r\nHost: " + other + "\r\n\r\n")
	expect(t, tunnel.reader, "HTTP/1.1 200 OK\r\n\r\n")
	f.read(tunnel.send("GET / HTTP/1.1\r\nHost: other\r\n\r\n").response()).want("other")
}

func TestProxyOnAnotherAddressServesOnlyServices(t *testing.T) {
	f := newFixture(t, func(c *Config) { c.HTTP = listen(t, ":0") })
	f.instance("p1", func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.Header.Get("X-Forwarded-For")) })
	port := serve(t, func(http.ResponseWriter, *http.Request) { t.Error("the proxy has called another host") })

	for _, host := range []string{"127.0.0.1", "localhost", "LOCALHOST", "localhost.", "[::1]", "[::ffff:127.0.0.1]", "127.1", ""} {
		other := fmt.Sprint(host, ":", port)
		for _, request := range []string{
			"GET http://" + other + "/ HTTP/1.1\r\nHost: payments",
			"GET http://payments@" + other + "/ HTTP/1.1\r\nHost: payments",
			"GET / HTTP/1.1\r\nHost: " + other,
			"CONNECT " + other + " HTTP/1.1\r\nHost: payments",
			"CONNECT payments:80 HTTP/1.1\r\nHost: payments\r\n\r\nGET / HTTP/1.1\r\nHost: " + other,
		} {
			conn := dial(t, f.address).send(request + "\r\n\r\n")
			if strings.HasPrefix(request, "CONNECT payments") {
				expect(t, conn.reader, "HTTP/1.1 200 OK\r\n\r\n")
			}
			f.read(conn.response()).wantError(http.StatusBadGateway, "http_request_denied", "only if it listens on loopback")
		}
	}
	// This is 127.0.0.1 for some resolvers, but it has no dot.
	f.get(fmt.Sprint("http://2130706433:", port)).wantError(http.StatusServiceUnavailable, "destination_not_found", "2130706433")
	f.getDirectly("", "/metrics").wantError(http.StatusBadGateway, "http_request_denied", "names no service")

	r := f.request(http.MethodGet, "http://payments/", nil)
	r.Header.Set("X-Forwarded-For", "192.0.2.1")
	f.do(r).want("192.0.2.1, 127.0.0.1")
}

func TestLoopEnds(t *testing.T) {
	f := newFixture(t)
	f.register("payments", "p1", f.proxy.address.Port)
	f.do(f.request(http.MethodPost, "http://payments/", nil)).wantError(http.StatusBadGateway, "proxy_loop_detected", "registered")
}
