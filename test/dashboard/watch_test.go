//go:build !race

package dashboard

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/testcluster"
)

// interceptor handles a request in place of a node, or passes it on.
type interceptor func(w http.ResponseWriter, r *http.Request, node http.Handler)

// intercept serves a node through a proxy, and returns its base URL. The handler gets the requests
// that match a pattern of [http.ServeMux].
func intercept(t testing.TB, node, pattern string, handle interceptor) string {
	t.Helper()
	target, err := url.Parse(node)
	if err != nil {
		t.Fatal(err)
	}
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	mux := http.NewServeMux()
	mux.Handle("/", proxy)
	mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) { handle(w, r, proxy) })
	server := httptest.NewServer(mux)
	t.Cleanup(func() {
		_ = server.Config.Close() // ends the watch
		server.Close()
	})
	return server.URL
}

// stallingProxy silently stops forwarding watches. It numbers them from 1.
type stallingProxy struct {
	url         string
	watches     atomic.Int32
	stalledUpTo atomic.Int32
}

func startStallingProxy(t testing.TB, node string) *stallingProxy {
	t.Helper()
	p := new(stallingProxy)
	p.url = intercept(t, node, api.PathWatch, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.FormValue("status") != "" { // The page reads the outputs of checks with short watches.
			next.ServeHTTP(w, r)
			return
		}
		number := p.watches.Add(1)
		next.ServeHTTP(stallingWriter{w, func() {
			for number <= p.stalledUpTo.Load() && r.Context().Err() == nil {
				time.Sleep(10 * time.Millisecond)
			}
		}}, r)
	})
	return p
}

type stallingWriter struct {
	http.ResponseWriter
	wait func()
}

func (w stallingWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w stallingWriter) Write(data []byte) (int, error) {
	w.wait()
	return w.ResponseWriter.Write(data)
}

func TestStalledWatchGetsANotice(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	register(t, node, instances("payments", 2)...)
	proxy := startStallingProxy(t, node)
	b.open(proxy.url)
	b.await("#fresh", "^Live")

	proxy.stalledUpTo.Store(1000)
	report(t, node, "payments", "p1", registry.Unhealthy, "")
	start := time.Now()
	b.await("#notice", `^n1 has stopped sending updates\. Showing data as of .* proxy`)
	if waited := time.Since(start); waited > 10*time.Second {
		t.Errorf("the notice came after %v, want 5 s, and long before the watch times out", waited)
	}
	b.await("#fresh", "^As of")
	b.inspect("state-stalled")

	proxy.stalledUpTo.Store(0)
	b.await(".services .available", "^1 of 2$")
	b.await("#notice, #fresh", "^Live from n1$")
}

func TestStalledWatchIsReplaced(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	register(t, node, instances("payments", 2)...)
	proxy := startStallingProxy(t, node)
	b.open(proxy.url)
	b.await("#fresh", "^Live")
	b.await(".feed", "started")
	notices := b.record("#notice")

	proxy.stalledUpTo.Store(proxy.watches.Load())
	report(t, node, "payments", "p1", registry.Unhealthy, "")
	start := time.Now()
	b.await(".services .available", "^1 of 2$")
	if waited := time.Since(start); waited > 10*time.Second {
		t.Errorf("the change came after %v, want it long before the watch times out", waited)
	}
	b.await(".feed", "p1 became unhealthy")
	notices.expectOnly("^$")
}

func TestSilentWatchIsNoAlarm(t *testing.T) {
	t.Parallel()
	b := newBrowser(t)
	node := startNode(t)
	register(t, node, instances("payments", 2)...)
	report(t, node, "payments", "p1", registry.Unhealthy, "")
	proxy := startStallingProxy(t, node)
	b.open(proxy.url)
	b.await("#fresh", "^Live")
	texts := b.record("#notice, #fresh")

	// A new output advances the node's index, but watchers get no event. The first bookmark is not due yet.
	for n := range 28 {
		report(t, node, "payments", "p1", registry.Unhealthy, fmt.Sprint("attempt ", n))
		time.Sleep(250 * time.Millisecond)
	}
	time.Sleep(5 * time.Second)
	before := proxy.watches.Load()
	time.Sleep(6 * time.Second)
	if got := proxy.watches.Load() - before; got != 0 {
		t.Errorf("the page has opened %d watches in a quiet registry, want 0", got)
	}
	texts.expectOnly("^Live from n1$")
}

// The new cluster's indexes are lower than those that the page has seen.
func TestPageFollowsANewClusterAtTheSameAddress(t *testing.T) {
	b := newBrowser(t)
	p := testcluster.StartProcess(t)
	start := func(service string, writes int) {
		t.Helper()
		if err := p.AwaitReady(t.Context()); err != nil {
			t.Fatal(err)
		}
		register(t, p.HTTP, instances(service, 1)...)
		for n := range writes {
			report(t, p.HTTP, service, service[:1]+"1", registry.Healthy, fmt.Sprint(n))
		}
	}
	start("ledger", 50)
	b.open(p.HTTP)
	b.await("h1", "^ledger is working")

	p.Kill()
	p.Wipe()
	p.Start()
	start("payments", 0)
	b.await("h1", `^payments is working\.$`)
	report(t, p.HTTP, "payments", "p1", registry.Unhealthy, "")
	b.await("#fresh, h1", `^Live from n1 payments is down\.$`)
}
