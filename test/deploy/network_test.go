package deploy

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/testcluster"
)

// serveNames answers DNS at an IP address until the end of the test.
// It keeps each result of lookup for a time, also an empty one.
func serveNames(t *testing.T, ip string, keep time.Duration, lookup func(name string) []string) {
	t.Helper()
	type result struct {
		addresses []string
		at        time.Time
	}
	var mu sync.Mutex
	cache := map[string]result{}
	handle := func(w dns.ResponseWriter, request *dns.Msg) {
		mu.Lock()
		defer mu.Unlock()
		question, response := request.Question[0], new(dns.Msg).SetReply(request)
		response.Authoritative = true
		if time.Since(cache[question.Name].at) >= keep {
			cache[question.Name] = result{lookup(strings.TrimSuffix(question.Name, ".")), time.Now()}
		}
		addresses := cache[question.Name].addresses
		if len(addresses) == 0 {
			response.Rcode = dns.RcodeNameError
		}
		for _, address := range addresses {
			if question.Qtype == dns.TypeA {
				header := dns.RR_Header{Name: question.Name, Rrtype: dns.TypeA, Class: dns.ClassINET}
				response.Answer = append(response.Answer, &dns.A{Hdr: header, A: net.ParseIP(address)})
			}
		}
		_ = w.WriteMsg(response)
	}
	conn, err := net.ListenPacket("udp", ip+":53")
	must(t, err)
	var serving sync.WaitGroup
	serving.Go(func() { _ = dns.ActivateAndServe(nil, conn, dns.HandlerFunc(handle)) })
	t.Cleanup(func() {
		_ = conn.Close()
		serving.Wait()
	})
}

// portForward passes each TCP connection to the address that choose returns, until the test ends or the listener is
// closed.
func portForward(t *testing.T, address string, choose func() string) net.Listener {
	t.Helper()
	listener, err := net.Listen("tcp", address)
	must(t, err)
	forward(t, listener, choose)
	return listener
}

func forward(t *testing.T, listener net.Listener, choose func() string) {
	ctx, cancel := context.WithCancel(t.Context())
	var connections sync.WaitGroup
	connections.Go(func() {
		defer cancel()
		for {
			from, err := listener.Accept()
			if err != nil {
				return
			}
			connections.Go(func() {
				defer from.Close()
				to, err := new(net.Dialer).DialContext(ctx, "tcp", choose())
				if err != nil {
					return
				}
				defer context.AfterFunc(ctx, func() { _ = to.Close() })()
				connections.Go(func() {
					defer to.Close()
					_, _ = io.Copy(to, from)
				})
				_, _ = io.Copy(from, to)
			})
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		connections.Wait()
	})
}

// freezer is a listener whose open connections can lose all data, as behind a firewall that has forgotten them.
type freezer struct {
	net.Listener
	freezes atomic.Int64
}

// freeze does not affect later connections.
func (f *freezer) freeze() { f.freezes.Add(1) }

func (f *freezer) Accept() (net.Conn, error) {
	conn, err := f.Listener.Accept()
	before := f.freezes.Load()
	return freezingConn{Conn: conn, isFrozen: func() bool { return f.freezes.Load() > before }}, err
}

type freezingConn struct {
	net.Conn
	isFrozen func() bool
}

func (c freezingConn) Read(p []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(p); err != nil || !c.isFrozen() {
			return n, err
		}
	}
}

func (c freezingConn) Write(p []byte) (int, error) {
	if c.isFrozen() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

// caller sends HTTP requests. By default it opens a connection for each, and retries none, like curl.
type caller struct {
	tls       *tls.Config
	token     string
	transport *http.Transport // replaces tls, and keeps connections
}

// unverified accepts every certificate, like the probes of a kubelet.
var unverified = caller{tls: &tls.Config{InsecureSkipVerify: true}}

// do returns an error unless the status is below 300. It decodes the response unless into is nil.
func (c caller) do(ctx context.Context, method, url, body string, into any) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	if method == http.MethodPatch {
		request.Header.Set("Content-Type", "application/merge-patch+json")
	}
	if c.token != "" {
		request.Header.Set("Authorization", "Bearer "+c.token)
	}
	response, err := cmp.Or(c.transport, &http.Transport{DisableKeepAlives: true, TLSClientConfig: c.tls}).
		RoundTrip(request)
	if err != nil {
		return fmt.Errorf("%s %s: %w", method, url, err)
	}
	defer response.Body.Close()
	content, err := io.ReadAll(response.Body)
	if response.StatusCode >= 300 {
		return fmt.Errorf("%s %s: %d %s", method, url, response.StatusCode, content)
	}
	if err != nil || into == nil {
		return err
	}
	return testcluster.Response{Body: content}.Decode(into)
}

func (c caller) get(ctx context.Context, url string, into any) error {
	return c.do(ctx, http.MethodGet, url, "", into)
}

// writer registers instances of the service "writes" in the background.
type writer struct {
	caller
	urls []string
	stop func()

	mu           sync.Mutex
	acknowledged []string
}

// startWriter sends the writes to the base URLs round robin.
func startWriter(t *testing.T, c caller, urls ...string) *writer {
	w, sent := &writer{caller: c, urls: urls}, 0
	w.stop = sync.OnceFunc(concurrent.Start(t.Context(), func(ctx context.Context) {
		repeat(ctx, func() {
			sent++
			id := fmt.Sprint("w", sent)
			url := urls[sent%len(urls)] + "/v1/services/writes/instances/" + id
			if c.do(ctx, http.MethodPut, url, `{"address": "127.0.0.1", "port": 80}`, nil) == nil {
				w.mu.Lock()
				defer w.mu.Unlock()
				w.acknowledged = append(w.acknowledged, id)
			}
		})
	}))
	t.Cleanup(w.stop)
	return w
}

func (w *writer) written() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.acknowledged)
}

// wantNoLoss waits for another write. Then it fails the test unless the cluster has all acknowledged writes.
func (w *writer) wantNoLoss(t *testing.T) {
	t.Helper()
	before := len(w.written())
	await(t, func() error {
		if len(w.written()) == before {
			return fmt.Errorf("no write is acknowledged at %v", w.urls)
		}
		return nil
	})
	want := w.written()
	for _, url := range w.urls {
		var found api.DiscoverResponse
		await(t, func() error {
			return w.get(t.Context(), url+"/v1/services/writes?status=any&consistency=linearizable", &found)
		})
		for _, id := range want {
			if !slices.ContainsFunc(found.Instances, func(i *registry.Instance) bool { return i.ID == id }) {
				t.Fatalf("%s has lost the acknowledged write %s", url, id)
			}
		}
	}
	t.Logf("all %d acknowledged writes are there", len(want))
}
