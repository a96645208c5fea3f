package probe_test

import (
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/registry"
)

var loopback = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}

func TestExpectBodyWorksOnlyInAllowedNetworks(t *testing.T) {
	var requests atomic.Int32
	address := startHTTP(t, func(w http.ResponseWriter, _ *http.Request) {
		requests.Add(1)
		_, _ = w.Write([]byte("secret"))
	})
	byName := strings.Replace(address, "127.0.0.1", "localhost", 1)
	check := func(body string) registry.Check { return registry.Check{Type: registry.CheckHTTP, ExpectBody: body} }

	p := newProber(t, probe.Config{Guard: probe.Guard{Allow: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}}})
	for _, to := range []string{address, byName} {
		expect(t, p, target(t, to, check("")), probe.Passed, "200 OK") // This leaves a connection for the next check.
		for _, body := range []string{"secret", "wrong"} {
			got := p.Probe(t.Context(), target(t, to, check(body)))
			if got.Outcome != probe.Forbidden || !strings.Contains(got.Output, "check-allow") {
				t.Errorf("%q at %s: %+v; want it forbidden, with the name of the flag", body, to, got)
			}
		}
	}
	if n := requests.Load(); n != 2 {
		t.Errorf("%d requests; want only the 2 without expect_body", n)
	}
	for _, guard := range []probe.Guard{{Allow: loopback}, {AnyBody: true}} {
		expect(t, newProber(t, probe.Config{Guard: guard}), target(t, byName, check("secret")), probe.Passed, "200 OK")
	}
}

func TestAdmitSeesOneAddressForAllSpellings(t *testing.T) {
	var requests atomic.Int32
	address := startHTTP(t, func(http.ResponseWriter, *http.Request) { requests.Add(1) })
	_, port, _ := net.SplitHostPort(address)
	p := newProber(t, probe.Config{})
	hosts := []string{"127.0.0.1", "localhost", "[::ffff:127.0.0.1]"}
	for _, host := range hosts { // These leave connections for reuse.
		expect(t, p, target(t, host+":"+port, registry.Check{Type: registry.CheckHTTP}), probe.Passed, "200 OK")
	}
	for _, host := range append(hosts, "[64:ff9b::127.0.0.1]") {
		for _, kind := range []registry.CheckType{
			registry.CheckHTTP, registry.CheckHTTP, registry.CheckTCP, registry.CheckGRPC,
		} {
			var asked atomic.Bool
			to := target(t, host+":"+port, registry.Check{Type: kind})
			to.Admit = func(a netip.AddrPort) bool {
				asked.CompareAndSwap(false, a.String() == address)
				return false
			}
			if got := p.Probe(t.Context(), to); got.Outcome != probe.Error || !asked.Load() {
				t.Errorf("%s check of %s: %+v, asked for %s: %t; want an error after asking", kind, host, got, address,
					asked.Load())
			}
		}
	}
	if n := int(requests.Load()); n != len(hosts) {
		t.Errorf("%d requests; want only the %d that were admitted", n, len(hosts))
	}
}
