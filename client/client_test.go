package client

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/registry"
)

func TestConfigErrorsAreReportedTogether(t *testing.T) {
	_, err := New(Config{
		Addrs: []string{"n1:7300", "n2:99999", "", "ftp://n3"}, Timeout: -1, Linger: -1, Name: "node:n1",
	})
	if err == nil {
		t.Fatal("the configuration was accepted")
	}
	for _, part := range []string{
		`Addrs[1]: invalid node address "n2:99999"`, `Addrs[2]: `, `Addrs[3]: `, `"ftp://n3"`, "Timeout",
		"Linger", "node:",
	} {
		if !strings.Contains(err.Error(), part) {
			t.Errorf("%q is missing in\n%v", part, err)
		}
	}
	if strings.Contains(err.Error(), "Addrs[0]") {
		t.Errorf("got %v, want no error about the valid address", err)
	}
}

func TestAddressesFromTheEnvironment(t *testing.T) {
	cluster := newCluster(t, "C1")
	cluster.put("payments", "p1", registry.Healthy)
	broken, working := startNode(t, cluster), startNode(t, cluster)
	broken.intercept(down)
	t.Setenv("MUSTER_ADDR", broken.URL+", "+working.URL)
	if _, err := newClient(t, nil).Discover(t.Context(), "payments"); err != nil {
		t.Error(err)
	}

	t.Setenv("MUSTER_ADDR", "ftp://n1")
	if _, err := New(Config{}); err == nil || !strings.Contains(err.Error(), "MUSTER_ADDR") {
		t.Errorf("got %v, want an error that names the variable", err)
	}
	newClient(t, nil, working) // Addrs takes precedence.

	t.Setenv("MUSTER_ADDR", "")
	if got := (Config{}).withDefaults().Addrs; !slices.Equal(got, []string{"127.0.0.1:7300"}) {
		t.Errorf("the default addresses are %v", got)
	}
}

func TestTLSConfig(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	received := func(http.ResponseWriter, *http.Request) { cancel() }
	node := httptest.NewUnstartedServer(http.HandlerFunc(received))
	node.EnableHTTP2 = true
	node.StartTLS()
	defer node.Close()
	config := Config{Addrs: []string{node.URL}, TLSConfig: node.Client().Transport.(*http.Transport).TLSClientConfig}
	config.TLSConfig.NextProtos = []string{"h2", "http/1.1"} // as after use by another transport
	c, err := New(config)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	if _, err := c.DiscoverWith(ctx, "payments"); !errors.Is(ctx.Err(), context.Canceled) {
		t.Errorf("the node received no request: %v", err)
	}
	config.Transport = http.DefaultTransport
	if err := config.validate(); err == nil || !strings.Contains(err.Error(), "TLSClientConfig") {
		t.Errorf("with a transport: %v, want a hint at TLSClientConfig", err)
	}
}

// TestMain and synctest fail if a goroutine is left.
func TestCloseReturnsWhileNodesHang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startNode(t, newCluster(t, "C1"))
		n.intercept(func(_ http.ResponseWriter, r *http.Request) bool {
			_, _ = io.Copy(io.Discard, r.Body) // otherwise the server does not notice that the client has gone
			<-r.Context().Done()
			return true
		})
		c := newClient(t, nil, n)
		watched := make(chan error)
		go func() {
			var last error
			for _, err := range c.Watch(t.Context(), "payments") {
				last = err
			}
			watched <- last
		}()
		if _, err := c.Register(t.Context(), registry.Instance{Service: "payments", Address: "10.0.0.7", Port: 80},
			InBackground()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(200 * time.Millisecond)
		began := time.Now()
		for range 2 {
			if err := c.Close(); err != nil {
				t.Error(err)
			}
		}
		if err := <-watched; !errors.Is(err, ErrClosed) {
			t.Errorf("the watch ends with %v, want %v", err, ErrClosed)
		}
		if took := time.Since(began); took > time.Second {
			t.Errorf("closed after %s, want at most %v", took, time.Second)
		}
		_, discovered := c.Discover(t.Context(), "payments")
		_, asked := c.DiscoverWith(t.Context(), "payments")
		_, registered := c.Register(t.Context(), registry.Instance{Service: "payments", Address: "10.0.0.7", Port: 80})
		var watching error
		for _, err := range c.Watch(t.Context(), "payments") {
			watching = err
		}
		for what, err := range map[string]error{
			"Discover": discovered, "DiscoverWith": asked, "Register": registered, "Watch": watching,
		} {
			if !errors.Is(err, ErrClosed) {
				t.Errorf("%s after Close: %v, want %v", what, err, ErrClosed)
			}
		}
	})
}

func TestTooManyServices(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("payments", "p1", registry.Healthy)
		c := newClient(t, nil, startNode(t, cluster))
		c.cache.mu.Lock()
		for n := range maxServices {
			name := "s" + time.Duration(n).String()
			c.cache.services[name] = &cachedService{name: name, state: streamed, lastUsed: time.Now()}
		}
		c.cache.mu.Unlock()
		for _, err := range watchUntilBreak(t, c, "payments") {
			if !errors.Is(err, ErrTooManyServices) {
				t.Errorf("got %v, want %v", err, ErrTooManyServices)
			}
		}
		if found, err := c.Discover(limited(t), "payments"); err != nil || len(found) != 1 {
			t.Errorf("got %v, %v, want one instance", found, err)
		}
		c.cache.mu.Lock()
		defer c.cache.mu.Unlock()
		c.cache.services["s1ns"].state = unused
		if _, err := c.cache.use("payments"); err != nil {
			t.Error("the unused service was not evicted")
		}
	})
}

// A registration may be closed after its client. The connection for that must not stay open.
func TestClosedClientKeepsNoConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.put("payments", "p1", registry.Healthy)
		n := startNode(t, cluster)
		transport := &http.Transport{}
		var open atomic.Int32
		transport.DialContext = func(ctx context.Context, kind, address string) (net.Conn, error) {
			conn, err := network.DialContext(ctx, kind, address)
			if err == nil {
				open.Add(1)
				conn = &countedConn{Conn: conn, closed: sync.OnceFunc(func() { open.Add(-1) })}
			}
			return conn, err
		}
		c := newClient(t, func(c *Config) { c.Transport = transport }, n)
		_ = c.Close()
		if _, err := apiclient.Do(t.Context(), c.calls, apiclient.Discover("payments", apiclient.Query{})); err != nil {
			t.Error(err)
		}
		synctest.Wait()
		if still := open.Load(); still != 0 {
			t.Errorf("%d connections are open, want 0", still)
			transport.CloseIdleConnections()
		}
	})
}

// countedConn calls closed when it is closed.
type countedConn struct {
	net.Conn
	closed func()
}

func (c *countedConn) Close() error {
	c.closed()
	return c.Conn.Close()
}

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestLocalAddress(t *testing.T) {
	for nodes, wantLoopback := range map[string]bool{
		`{"http": "http://127.0.0.1:1", "peer": "127.0.0.1:2"}`:  true,
		`{"http": "https://192.0.2.1:1", "peer": "127.0.0.1:2"}`: false,
		`{"peer": "127.0.0.1:2"}, {"peer": "192.0.2.1:2"}`:       false,
		``: false,
	} {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, `{"nodes": [`+nodes+`]}`)
		}))
		c, err := New(Config{Addrs: []string{node.URL}})
		if err != nil {
			t.Fatal(err)
		}
		// A machine without a route to the node gets an error instead of an address.
		address, err := c.LocalAddress(t.Context())
		if ip := net.ParseIP(address); ip.IsLoopback() != wantLoopback || (ip == nil) != (err != nil) {
			t.Errorf("%s: got %q, %v, want a loopback address: %t", nodes, address, err, wantLoopback)
		}
		_ = c.Close()
		node.Close()
	}
}

func TestLocalAddressUsesTheLastAnswerIfTheNodeIsSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var silent atomic.Bool
		node := network.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if silent.Load() {
				<-r.Context().Done()
				return
			}
			_, _ = io.WriteString(w, `{"nodes": [{"peer": "127.0.0.1:2"}]}`)
		}))
		defer node.Close()
		config := Config{Addrs: []string{node.URL}, CacheFile: t.TempDir() + "/cache", Timeout: time.Hour}
		config.Transport = &http.Transport{DialContext: network.DialContext}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for _, isSilent := range []bool{false, true} {
			silent.Store(isSilent)
			c, err := New(config)
			if err != nil {
				t.Fatal(err)
			}
			if address, err := c.LocalAddress(ctx); address != "127.0.0.1" {
				t.Errorf("silent: %t: got %q and %v, want 127.0.0.1", isSilent, address, err)
			}
			_ = c.Close()
		}
	})
}
