package mesh

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/lb/roster"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/sourcetest"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// waitForNoPools waits until the pools of all removed instances are gone.
func waitForNoPools(t testing.TB, tr *Transport) {
	t.Helper()
	eventually(t, "there are no pools", func() bool {
		tr.instances.mu.Lock()
		defer tr.instances.mu.Unlock()
		return len(tr.instances.services) == 0
	})
}

func TestRunningCallSurvivesRemoval(t *testing.T) {
	s := newTestService(t)
	more := make(chan struct{})
	s.serve(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, "begin ")
		w.(http.Flusher).Flush()
		<-more
		fmt.Fprint(w, "end")
	})
	tr := s.transport()
	r, err := (&http.Client{Transport: tr}).Get("http://payments/")
	if err != nil {
		t.Fatal(err)
	}
	s.deregister("p1")
	waitForNoPools(t, tr)
	close(more)
	checkResponse(t, r, nil, 200, "begin end")
}

// poolsWithInstance returns pools that know one instance of payments.
func poolsWithInstance(base *http.Transport) *instances {
	p := &instances{base: base, source: sourcetest.Empty(), services: map[string]map[endpoint]listing{}}
	p.update("payments", []roster.Change{{New: pooledInstance()}})
	return p
}

func pooledInstance() *registry.Instance {
	return &registry.Instance{Address: "10.0.0.1", Port: 80, Status: registry.Healthy}
}

func TestPoolStaysWhileAnyInstanceHasItsAddress(t *testing.T) {
	p := poolsWithInstance(defaultBase())
	first := p.acquire("payments", pooledInstance())
	for name, changes := range map[string][]roster.Change{
		"a change":      {{Old: pooledInstance(), New: pooledInstance()}},
		"a replacement": {{Old: pooledInstance()}, {New: pooledInstance()}},
	} {
		if p.update("payments", changes); p.acquire("payments", pooledInstance()) != first {
			t.Errorf("the pool was lost by %s", name)
		}
	}
}

func TestRemovedInstanceHasNoPool(t *testing.T) {
	p := poolsWithInstance(defaultBase())
	if p.acquire("payments", &registry.Instance{Address: "10.0.0.1", Port: 80}) == nil {
		t.Error("a known instance has no pool")
	}
	p.update("payments", []roster.Change{{Old: pooledInstance()}})
	if p.acquire("payments", &registry.Instance{Address: "10.0.0.1", Port: 80}) != nil {
		t.Error("a removed instance has a pool")
	}
}

// TestLastResponseClosesConnection: the HTTP/2 connection was not idle when the instance was removed.
func TestLastResponseClosesConnection(t *testing.T) {
	s := newTestService(t)
	more := make(chan struct{})
	id, states := s.serveHTTP2(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = http.NewResponseController(w).Flush()
		<-more
	}), nil)
	tr := s.transport(WithBase(&http.Transport{TLSClientConfig: insecureTLS()}))
	r, err := (&http.Client{Transport: tr}).Get("https://payments/")
	if err != nil {
		t.Fatal(err)
	}
	s.deregister(id)
	waitForNoPools(t, tr)
	close(more)
	checkResponse(t, r, nil, 200, "")
	waitForState(t, states, http.StateClosed)
}

func waitForState(t *testing.T, states <-chan http.ConnState, want http.ConnState) {
	t.Helper()
	timeout := time.After(5 * time.Second)
	for {
		select {
		case state := <-states:
			if state == want {
				return
			}
		case <-timeout:
			t.Fatalf("no connection is %v", want)
		}
	}
}

// TestDeregisteredServerCanShutDown: a connection is accepted before the server shuts down, but its handshake ends
// later, and its call was canceled. The server of net/http does not consider this HTTP/2 connection idle. So the client
// has to close it.
func TestDeregisteredServerCanShutDown(t *testing.T) {
	s := newTestService(t)
	var server *http.Server
	shuttingDown := make(chan struct{})
	id, states := s.serveHTTP2(http.NotFoundHandler(), func(config *http.Server) {
		server = config
		server.RegisterOnShutdown(func() { close(shuttingDown) })
	})
	dialed := make(chan struct{})
	tr := s.transport(WithBase(&http.Transport{
		TLSClientConfig: insecureTLS(),
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			c, err := new(net.Dialer).DialContext(context.WithoutCancel(ctx), network, address)
			<-dialed
			return c, err
		},
	}))
	ctx, cancel := context.WithCancel(t.Context())
	failed := make(chan error)
	go func() {
		r, err := tr.RoundTrip(newRequest(t, "GET", "https://payments/", nil).WithContext(ctx))
		if err == nil {
			r.Body.Close()
		}
		failed <- err
	}()
	waitForState(t, states, http.StateNew)
	cancel()
	if err := <-failed; !errors.Is(err, context.Canceled) {
		t.Fatalf("got %v, want Canceled", err)
	}
	done := make(chan error)
	go func() {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		done <- server.Shutdown(ctx)
	}()
	<-shuttingDown
	close(dialed)
	waitForState(t, states, http.StateIdle)
	s.deregister(id)
	if err := <-done; err != nil {
		t.Errorf("the server waits for an unused connection: %v", err)
	}
}

func TestProxyIsNotUsedForServices(t *testing.T) {
	var proxied counter
	proxy := httptest.NewServer(proxied.respond(407))
	t.Cleanup(proxy.Close)
	proxyURL, err := url.Parse(proxy.URL)
	if err != nil {
		t.Fatal(err)
	}
	s := newTestService(t)
	s.serve(func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, r.RequestURI) })
	base := defaultBase()
	base.Proxy = http.ProxyURL(proxyURL)
	c := s.client(WithBase(base))
	get(t, c, 200, "/") // A proxy would get the whole URL.
	if proxied.Load() != 0 {
		t.Error("a call to a service used the proxy")
	}
	r, err := c.Get("http://example.invalid:80/")
	checkResponse(t, r, err, 407, "407 ")
}

func TestHTTP2IsUsedUnlessDisabled(t *testing.T) {
	disabled := map[string]func(string, *tls.Conn) http.RoundTripper{}
	for major, base := range map[int]*http.Transport{
		1: {TLSClientConfig: insecureTLS(), TLSNextProto: disabled}, 2: {TLSClientConfig: insecureTLS()},
	} {
		s := newTestService(t)
		s.serveHTTP2(new(counter).respond(200), nil)
		r, err := s.client(WithBase(base)).Get("https://payments/")
		checkResponse(t, r, err, 200, "200 ")
		if r.ProtoMajor != major {
			t.Errorf("got %s, want HTTP/%d", r.Proto, major)
		}
	}
}

func TestInstancesShareNoHTTP2Connections(t *testing.T) {
	// Like after http2.ConfigureTransports, TLSNextProto belongs to a connection pool that exists already.
	other := &http.Transport{}
	other.CloseIdleConnections() // This sets up HTTP/2.
	for name, base := range map[string]*http.Transport{
		"configured": {TLSNextProto: other.TLSNextProto},
		"Protocols": {
			TLSNextProto: map[string]func(string, *tls.Conn) http.RoundTripper{},
			Protocols:    protocols()["HTTP2 with TLS"].protocols,
		},
	} {
		s := newTestService(t)
		var a, b counter
		defer s.start(a.respond(200), protocols()["HTTP2 with TLS"]).kill()
		defer s.start(b.respond(200), protocols()["HTTP2 with TLS"]).kill()
		base.TLSClientConfig = insecureTLS()
		c := s.client(WithBase(base))
		for range 4 {
			r, err := c.Get("https://payments/")
			checkResponse(t, r, err, 200, "200 ")
		}
		if a.Load() != 2 || b.Load() != 2 {
			t.Errorf("%s: the instances got %d and %d calls", name, a.Load(), b.Load())
		}
	}
}

func TestDeprecatedDialFunctions(t *testing.T) {
	s := newTestService(t)
	s.serve(new(counter).respond(200))
	var dials atomic.Int64
	dial := func(network, address string) (net.Conn, error) {
		dials.Add(1)
		return net.Dial(network, address)
	}
	//nolint:staticcheck // The fields are deprecated, but applications still use them.
	base := WithBase(&http.Transport{Dial: dial, DialTLS: dial})
	for _, scheme := range []string{"http", "https"} {
		r, err := s.client(base).Get(scheme + "://payments/")
		checkResponse(t, r, err, 200, "200 ")
	}
	if dials.Load() != 2 {
		t.Errorf("%d dials, want 2", dials.Load())
	}
}

func TestOptionsApplyToOtherHosts(t *testing.T) {
	server := httptest.NewTLSServer(new(counter).respond(200))
	defer server.Close()
	base := &http.Transport{TLSClientConfig: insecureTLS()}
	base.RegisterProtocol("file", http.NewFileTransportFS(fstest.MapFS{"a": {Data: []byte("200 ")}}))
	c := newTestService(t).client(WithBase(base))
	for _, target := range []string{server.URL, "file:///a"} {
		r, err := c.Get(target)
		checkResponse(t, r, err, 200, "200 ")
	}
}

// lossyConn drops all that is written after a time.
type lossyConn struct {
	net.Conn
	after time.Time
}

func (c lossyConn) Write(p []byte) (int, error) {
	if time.Now().After(c.after) {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

func TestDeadHTTP2ConnectionIsReplaced(t *testing.T) {
	p := protocols()["unencrypted HTTP2"]
	synctest.Test(t, func(t *testing.T) {
		s := newTestService(t)
		base := s.serveInMemory(p, new(counter).respond(200))
		dial := base.DialContext
		base.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
			c, err := dial(ctx, network, address)
			return lossyConn{c, time.Now().Add(time.Second)}, err
		}
		c := s.client(WithBase(base), WithRetries(0))
		c.Timeout = 2 * time.Second
		get(t, c, 200, "200 ")
		time.Sleep(2 * time.Second)
		if _, err := post(t, c, nil); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want DeadlineExceeded", err)
		}
		get(t, c, 200, "200 ")
	})
}

func TestUpgradedConnectionCanBeHalfClosed(t *testing.T) {
	s := newTestService(t)
	s.serveConns(func(c net.Conn) {
		readRequest(c)
		_, _ = io.WriteString(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n")
		_, _ = io.Copy(io.Discard, c)
		_, _ = io.WriteString(c, "response")
	})
	wrapping := &http.Transport{DialContext: func(_ context.Context, network, address string) (net.Conn, error) {
		c, err := net.Dial(network, address)
		tcp, _ := c.(*net.TCPConn)
		return struct{ *net.TCPConn }{tcp}, err
	}}
	for _, base := range []*http.Transport{nil, wrapping} {
		request := newRequest(t, "GET", "http://payments/", nil, "Connection", "Upgrade", "Upgrade", "tcp")
		r, err := s.client(WithBase(base)).Do(request)
		if err != nil {
			t.Fatal(err)
		}
		checkResponse(t, r, r.Body.(interface{ CloseWrite() error }).CloseWrite(), 101, "response")
	}
}

// confirmingSource knows which index its watch has acknowledged. The client does the same: a drain waits for that.
type confirmingSource struct {
	lb.Source
	handled atomic.Uint64
	delayed atomic.Int64
}

func (s *confirmingSource) Watch(ctx context.Context, service string) iter.Seq2[registry.Snapshot, error] {
	return func(yield func(registry.Snapshot, error) bool) {
		for snapshot, err := range s.Source.Watch(ctx, service) {
			if !yield(snapshot, err) {
				return
			}
			s.handled.Store(snapshot.Index)
		}
	}
}

func (s *confirmingSource) DelayAcknowledgement(string) func() {
	s.delayed.Add(1)
	return func() { s.delayed.Add(-1) }
}

func (s *confirmingSource) confirmed(index uint64) bool {
	return s.handled.Load() >= index && s.delayed.Load() == 0
}

// shutDown stops a server gracefully, and kills it if that takes too long.
func (s *testServer) shutDown(t *testing.T) error {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	err := s.server.Shutdown(ctx)
	s.kill()
	return err
}

// TestRollingRestartLosesNoPost replaces one server after the other, while POSTs continue at a constant rate. Each
// server is drained: it shuts down when the source has confirmed its removal.
func TestRollingRestartLosesNoPost(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, p *protocol) {
		testRollingRestart(t, p, func(s *testService, server *testServer, source *confirmingSource) {
			s.deregister(server.id)
			removal := s.registry.Index()
			eventually(t, "the removal is confirmed", func() bool { return source.confirmed(removal) })
			if err := server.shutDown(t); err != nil {
				t.Errorf("a drained server did not shut down: %v", err)
			}
		})
	})
}

// TestHTTP2RestartWithoutDrainLosesNoPost: with GOAWAY, the server tells which requests it has not handled.
// HTTP/1 can't do that.
func TestHTTP2RestartWithoutDrainLosesNoPost(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, p *protocol) {
		if p.major == 2 {
			t.Parallel() // Each shutdown waits for up to a second after its GOAWAY.

			// A connection that the server has not accepted gets a reset instead of GOAWAY. Without TLS, a request
			// can already be on it, and only a drain saves that.
			p.awaitsAccept = p.tls == nil

			testRollingRestart(t, p, func(s *testService, server *testServer, _ *confirmingSource) {
				// An unused connection that was opened during the shutdown can delay it until the instance is
				// deregistered.
				if err := server.shutDown(t); err != nil {
					t.Logf("a server did not shut down: %v", err)
				}
				s.deregister(server.id)
			})
		}
	})
}

func testRollingRestart(t *testing.T, p *protocol, stop func(*testService, *testServer, *confirmingSource)) {
	s := newTestService(t)
	var served atomic.Int64
	h := Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		served.Add(1)
		body, _ := io.ReadAll(r.Body)
		time.Sleep(2 * time.Millisecond)
		fmt.Fprintf(w, "got %s", body)
	}))
	source := &confirmingSource{Source: lb.Local(s.registry)}
	tr := NewTransport(source, WithBase(p.base()), WithBudget(Budget{Floor: 1000}))
	defer tr.Close()
	servers := make([]*testServer, 4)
	for n := range servers {
		servers[n] = s.start(h, p)
	}
	var finished atomic.Bool
	var calls sync.WaitGroup
	defer calls.Wait()
	defer finished.Store(true) // even after t.Fatal
	made := int64(0)
	calls.Go(func() {
		for ; !finished.Load(); made++ {
			time.Sleep(3 * time.Millisecond)
			calls.Go(func() {
				start := time.Now()
				r, err := (&http.Client{Transport: tr}).Do(newRequest(t, "POST", p.url(), strings.NewReader("ten")))
				if err != nil {
					t.Errorf("after %v: %v", time.Since(start), err)
					return
				}
				defer r.Body.Close()
				if b, err := io.ReadAll(r.Body); err != nil || string(b) != "got ten" || r.ProtoMajor != p.major {
					t.Errorf("got %s %d %q, %v, want the echo of the body over HTTP/%d", r.Proto, r.StatusCode, b,
						err, p.major)
				}
			})
		}
	})
	restarts := 0
	// However long a restart takes, all servers are replaced, and one of the new ones, too.
	end := time.Now().Add(testutil.ShortOr(0, time.Second))
	for ; restarts <= len(servers) || time.Now().Before(end); restarts++ {
		old := servers[restarts%len(servers)]
		servers[restarts%len(servers)] = s.start(h, p)
		stop(s, old, source)
		time.Sleep(50 * time.Millisecond)
	}
	finished.Store(true)
	calls.Wait()
	for _, server := range servers {
		server.kill()
	}
	t.Logf("%d calls, %d restarts", made, restarts)
	if served.Load() != made {
		t.Errorf("%d of %d calls were served", served.Load(), made)
	}
	checkNothingInFlight(t, tr)
}

func TestLocalChangeIsSeenAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServiceInMemory(t)
		c := s.client(WithRetries(0))
		for range 20 {
			s.serve(func(http.ResponseWriter, *http.Request) {})
			response, err := c.Get("http://payments/")
			if err != nil {
				t.Fatalf("after Register: %v", err)
			}
			response.Body.Close()
			s.deregister(fmt.Sprint("p", s.instances))
			if response, err = c.Get("http://payments/"); err == nil {
				response.Body.Close()
				t.Fatal("a call after Deregister has reached the instance")
			}
		}
	})
}

func TestUnusedServicesAreFreed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServiceInMemory(t)
		s.serve(new(counter).respond(200))
		tr := s.transport()
		c := &http.Client{Transport: tr}
		get(t, c, 200, "200 ")
		for n := range 100 {
			if response, err := c.Get(fmt.Sprint("http://unknown", n)); err == nil {
				response.Body.Close()
			}
		}
		synctest.Sleep(11 * time.Minute)
		if n := len(maps.Collect(tr.calledServices)) + len(tr.instances.services); n > 0 {
			t.Errorf("%d entries are left, want none", n)
		}
		get(t, c, 200, "200 ")
	})
}
