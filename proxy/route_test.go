package proxy

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/musterhq/muster/registry"
)

func TestHostNamesTheService(t *testing.T) {
	f := newFixture(t)
	echo := func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.Host, " ", r.RequestURI) }
	f.instance("p1", echo)

	f.getDirectly("payments", "/charge").want("payments /charge")
	f.getDirectly("payments", "/metrics").want("payments /metrics")
	f.get("http://payments/charge").want("payments /charge")
	f.get("http://payments:8080/charge").want("payments:8080 /charge")
	f.get("http://payments.service.muster/").want("payments.service.muster /")
	f.getDirectly("", "/charge").wantError(http.StatusBadGateway, "http_request_denied", "Host: payments")
}

func TestSpellingsOfAHostShareConnections(t *testing.T) {
	f := newFixture(t)
	f.instance("p1", func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.RemoteAddr) })
	addresses := map[string]bool{}
	hosts := []string{
		"payments", "payments:1", "payments:2", "payments.service.muster", "payments.SERVICE.muster",
		"payments.service.muster.",
	}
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

	tunnel := dial(t, f.address).send("CONNECT " + other + " HTTP/1.1\r\nHost: " + other + "\r\n\r\n")
	expect(t, tunnel.reader, "HTTP/1.1 200 OK\r\n\r\n")
	f.read(tunnel.send("GET / HTTP/1.1\r\nHost: other\r\n\r\n").response()).want("other")
}

func TestRequestWithOnlyAPathReachesNoOtherHost(t *testing.T) {
	f := newFixture(t)
	other := fmt.Sprint("127.0.0.1:", serveTCP(t, func(*net.TCPConn) { t.Error("the proxy has called another host") }))
	for _, path := range []string{"/", "//" + other + "/"} {
		f.getDirectly(other, path).wantError(http.StatusBadGateway, "http_request_denied", "ingress port")
	}
	for _, target := range []string{"/", "http://" + other + "/"} {
		r := rawRequest{method: http.MethodGet, target: target, host: other, header: "Accept"}
		r.overHTTP2(dial(t, f.address).conn)
	}
	conn := dial(t, f.address).send("CONNECT / HTTP/1.1\r\nHost: " + other + "\r\n\r\n")
	f.read(conn.response()).wantError(http.StatusBadGateway, "http_request_denied", "ingress port")
}

func TestProxyOnAnotherAddressServesOnlyServices(t *testing.T) {
	f := newFixture(t, func(c *Config) { c.HTTP = listen(t, ":0") })
	f.instance("p1", func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.Header.Get("X-Forwarded-For")) })
	port := serve(t, func(http.ResponseWriter, *http.Request) { t.Error("the proxy has called another host") })

	for _, host := range []string{
		"127.0.0.1", "localhost", "LOCALHOST", "localhost.", "[::1]", "[::ffff:127.0.0.1]", "127.1", "",
	} {
		other := fmt.Sprint(host, ":", port)
		for _, request := range []string{
			"GET http://" + other + "/ HTTP/1.1\r\nHost: payments",
			"GET http://payments@" + other + "/ HTTP/1.1\r\nHost: payments",
			"GET / HTTP/1.1\r\nHost: " + other,
			"CONNECT " + other + " HTTP/1.1\r\nHost: payments",
		} {
			conn := dial(t, f.address).send(request + "\r\n\r\n")
			f.read(conn.response()).
				wantError(http.StatusBadGateway, "http_request_denied", "listening on loopback")
		}
	}
	// This is 127.0.0.1 for some resolvers, but it has no dot.
	f.get(fmt.Sprint("http://2130706433:", port)).
		wantError(http.StatusServiceUnavailable, "destination_not_found", "2130706433")
	f.getDirectly("", "/metrics").wantError(http.StatusBadGateway, "http_request_denied", "specify a service")

	r := f.request(http.MethodGet, "http://payments/", nil)
	r.Header.Set("X-Forwarded-For", "192.0.2.1")
	f.do(r).want("192.0.2.1, 127.0.0.1")
}

func TestLoopOfTwoProxiesEnds(t *testing.T) {
	a, b := newFixture(t), newFixture(t)
	a.register("payments", "p1", b.proxy.generalAddress.Port)
	b.register("payments", "p1", a.proxy.generalAddress.Port)
	a.do(a.request(http.MethodPost, "http://payments/", nil)).
		wantError(http.StatusBadGateway, "proxy_loop_detected", "registered")
}

func TestProxyDoesNotCallItself(t *testing.T) {
	f, port := newTCPFixture(t)
	f.register("payments", "p1", f.proxy.generalAddress.Port)
	for _, line := range []string{"GET http://payments/", "CONNECT payments:443"} {
		f.read(dial(t, f.address).send(line+" HTTP/1.1\r\nHost: payments\r\n\r\n").response()).
			wantError(http.StatusBadGateway, "proxy_loop_detected", "own address")
	}

	// These work without http_proxy, so they work with it.
	f.register("postgres", "a", serve(t, respondWith("a")))
	f.awaitInstances(1)
	f.get("http://" + port.Addr().String()).want("a")
	tunnel := dial(t, f.address).
		send("CONNECT " + f.address + " HTTP/1.1\r\n\r\nGET / HTTP/1.1\r\nHost: postgres\r\n\r\n")
	tunnel.response()
	f.read(tunnel.response()).want("a")
	if got := f.get("http://" + f.address + "/metrics"); !strings.Contains(got.body, "muster_proxy_connections") {
		t.Errorf("got %s and %q, want the metrics", got.Status, got.body)
	}
}

func TestWhichAddressesReachAListener(t *testing.T) {
	tests := map[string]bool{
		"127.0.0.1:80 127.0.0.1:80": true, "127.0.0.1:81 127.0.0.1:80": false, "127.0.0.2:80 127.0.0.1:80": false,
		"0.0.0.0:80 127.0.0.1:80": true, "[::ffff:127.0.0.1]:80 127.0.0.1:80": true, "0.0.0.0:80 203.0.113.9:80": false,
		"127.0.0.2:80 [::]:80": true, "203.0.113.9:80 [::]:80": false,
	}
	local, err := net.InterfaceAddrs()
	must(t, err)
	for _, address := range local {
		tests[net.JoinHostPort(address.(*net.IPNet).IP.String(), "80")+" [::]:80"] = true
	}
	parse := func(text string) *net.TCPAddr { return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(text)) }
	for pair, want := range tests {
		if target, listener, _ := strings.Cut(pair, " "); reaches(parse(target), parse(listener)) != want {
			t.Errorf("%s reaches %s: want %t", target, listener, want)
		}
	}
}

func TestOwnAddressIsRecognizedWithoutNetlink(t *testing.T) {
	forbidden := func() ([]net.Addr, error) { return nil, syscall.EAFNOSUPPORT }
	for ip, want := range map[string]bool{"127.0.0.1": true, "203.0.113.9": false} {
		if got := mayBeLocal(&net.TCPAddr{IP: net.ParseIP(ip)}, forbidden); got != want {
			t.Errorf("%s: got %t, want %t", ip, got, want)
		}
	}
}

func TestFirstLabelIsATag(t *testing.T) {
	f := newFixture(t)
	for _, tag := range []string{"v1", "V2", "v2.1"} {
		f.registry.Register(registry.Instance{
			Service: "pay", ID: tag, Tags: []string{tag}, Address: "127.0.0.1", Port: serve(t, respondWith(tag)),
		})
	}
	f.register("v3.pay", "p1", serve(t, respondWith("another service")))
	for _, tag := range slices.Repeat([]string{"v1", "V2", "v2.1"}, 2) {
		host := strings.ToLower(tag) + ".pay.service.muster"
		f.get("http://" + host).want(tag)
		for _, port := range []string{":80", ":443"} {
			conn := dial(t, f.address).
				send("CONNECT " + host + port + " HTTP/1.1\r\n\r\nGET / HTTP/1.1\r\nHost: " + f.address + "\r\n\r\n")
			conn.response()
			f.read(conn.response()).want(tag)
		}
	}
	f.get("http://v3.pay.service.muster").
		wantError(http.StatusServiceUnavailable, "destination_unavailable", "match tag")
}
