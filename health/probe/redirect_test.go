package probe_test

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/registry"
)

const notFollowed = "302 Found; checks follow at most 5 redirects, and only to the same address and port"

func TestRedirectsToTheSameAddressAndPortAreFollowed(t *testing.T) {
	address := startHTTP(t, func(w http.ResponseWriter, r *http.Request) {
		if code, err := strconv.Atoi(r.FormValue("code")); err == nil {
			w.Header().Set("Location", r.FormValue("to"))
			w.WriteHeader(code)
		} else if r.Header.Get("Muster-Check") == "1" && r.Header.Get("Authorization") == "" {
			fmt.Fprintf(w, "%s %s%s", r.Method, r.Host, r.URL.Path)
		}
	})
	_, port, _ := net.SplitHostPort(address)
	p := newProber(t, probe.Config{Guard: probe.Guard{AnyBody: true}})
	for _, c := range []struct{ code, location, want string }{
		{"301", "up", "GET shop.example/up"},
		{"302", "/up?a=b c#d", "GET shop.example/up"},
		{"303", "http://user:secret@shop.example/up", "GET shop.example/up"},
		{"307", "//shop.example:" + port + "/up", "POST shop.example:" + port + "/up"},
		{"308", "http://" + address, "POST " + address + "/"},
		{"302", "http://localhost:" + port + "/up", "GET localhost:" + port + "/up"},
		{"302", "http://127.0.0.2:" + port + "/up", ""},
		{"302", "http://127.0.0.1/up", ""},
		{"302", "http://shop.example:1/up", ""},
		{"302", "https://" + address + "/up", ""},
		{"302", "http:up", ""},
		{"302", "", ""},
	} {
		to := target(t, address, registry.Check{
			Type: registry.CheckHTTP, Method: "POST", Path: "/?code=" + c.code + "&to=" + url.QueryEscape(c.location),
			Headers: map[string]string{"host": "shop.example"}, ExpectBody: c.want,
		})
		want := "200 OK"
		if c.want == "" {
			want = notFollowed
		}
		if got := p.Probe(t.Context(), to); got.Output != want {
			t.Errorf("%+v: got %q, want %q", c, got.Output, want)
		}
	}
}

func TestRedirectsAreLimited(t *testing.T) {
	address := startHTTP(t, func(w http.ResponseWriter, r *http.Request) {
		if left, _ := strconv.Atoi(r.URL.Path[1:]); left > 0 {
			http.Redirect(w, r, strconv.Itoa(left-1), http.StatusFound)
		}
	})
	p := newProber(t, probe.Config{})
	to := target(t, address, registry.Check{Type: registry.CheckHTTP, Path: "/5"})
	var admitted atomic.Int32
	to.Admit = func(netip.AddrPort) bool { admitted.Add(1); return true }
	if expect(t, p, to, probe.Passed, "200 OK"); admitted.Load() < 6 {
		t.Errorf("the rate limit has seen %d of 6 requests", admitted.Load())
	}
	to.Check.Path = "/6"
	expect(t, p, to, probe.Failed, notFollowed)
	to.Check.Path, to.Check.ExpectStatus = "/1", http.StatusMovedPermanently
	expect(t, p, to, probe.Failed, "302 Found, expected 301")
	to.Check.ExpectStatus, to.DisableRedirects = 0, true
	expect(t, p, to, probe.Failed, notFollowed)
}
