package client

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/sdnotify"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/mtls"
	"github.com/musterhq/muster/registry"
)

// served is a running call of [Client.Serve] for the instance p1 of the service payments.
type served struct {
	t        *testing.T
	client   *Client
	listener net.Listener
	cancel   func()
	result   chan error
}

var p1 = registry.Instance{Service: "payments", ID: "p1"}

func startServe(t *testing.T, c *Client, i registry.Instance, l net.Listener, server Server, o ...ServeOption) *served {
	ctx, cancel := context.WithCancel(t.Context())
	s := &served{t: t, client: c, listener: l, cancel: cancel, result: make(chan error, 1)}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		s.result <- c.Serve(ctx, i, l, server, o...)
	}()
	t.Cleanup(func() { <-ended })
	return s
}

func serveHTTP(t *testing.T, c *Client, i registry.Instance, opts ...ServeOption) *served {
	return startServe(t, c, i, network.Listen(), &http.Server{Handler: http.NotFoundHandler()}, opts...)
}

// stop returns how long the stop has taken.
func (s *served) stop() time.Duration {
	s.t.Helper()
	start := time.Now()
	s.cancel()
	if err := <-s.result; err != nil {
		s.t.Errorf("Serve returned %v, want nil", err)
	}
	return time.Since(start)
}

func isReady(c *Client) bool {
	response := httptest.NewRecorder()
	c.ReadyHandler().ServeHTTP(response, httptest.NewRequest(http.MethodGet, "/", nil))
	return response.Code == http.StatusOK
}

func (s *served) wantReadyAfter(d time.Duration, want bool) {
	s.t.Helper()
	time.Sleep(d)
	synctest.Wait()
	if got := isReady(s.client); got != want {
		s.t.Fatalf("ready is %t after %s, want %t", got, d, want)
	}
}

func (s *served) wantClosed() {
	s.t.Helper()
	if conn, err := network.DialContext(s.t.Context(), "tcp", s.listener.Addr().String()); err == nil {
		_ = conn.Close()
		s.t.Error("the listener is still open")
	}
}

// database is a health function whose result a test sets. It fails at first.
type database struct{ isUp atomic.Bool }

func (d *database) ping(context.Context) error {
	if d.isUp.Load() {
		return nil
	}
	return errors.New("no database at " + time.Now().String())
}

func TestServeRegistersTheListenerUntilItsContextEnds(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
		if isReady(c) {
			t.Error("the client is ready without a server")
		}
		for range 2 {
			s := serveHTTP(t, c, p1)
			s.wantReadyAfter(time.Second, true)
			if i := f.stored(); !i.Discoverable() || addressOf(i) != s.listener.Addr().String() {
				t.Errorf("got %+v, want a healthy instance at %s", i, s.listener.Addr())
			}
			if took := s.stop(); took > time.Second || f.has("p1") || isReady(c) {
				t.Errorf("after a stop of %s: registered %t, ready %t", took, f.has("p1"), isReady(c))
			}
			s.wantClosed()
		}
	})
}

func addressOf(i registry.Instance) string {
	return (&net.TCPAddr{IP: net.ParseIP(i.Address), Port: i.Port}).String()
}

func TestServeFollowsTheHealthFunction(t *testing.T) {
	for _, version := range []int{1, 2} {
		withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
			f.log.SetCommandVersion(version)
			allow := f.forbidDiscovery()
			var db database
			s := serveHTTP(t, c, p1, WithHealth(db.ping))
			s.wantReadyAfter(time.Second/2, false)
			since := time.Now()
			s.wantReadyAfter(time.Minute, false)
			if i := f.stored(); !strings.Contains(i.Problem(), "no database") || f.count("PUT", since) > 0 {
				t.Fatalf("got %q and %d more writes, want the error and none", i.Problem(), f.count("PUT", since))
			}
			allow()
			for _, step := range []struct {
				isUp    bool
				runs    time.Duration
				isReady bool
			}{
				{true, 3, true}, {false, 2, true}, {true, 1, true}, // Two failures are not enough.
				{false, 2, true}, {false, 1, false}, {true, 1, true},
			} {
				db.isUp.Store(step.isUp)
				s.wantReadyAfter(step.runs*healthInterval, step.isReady)
				if i := f.stored(); i.Discoverable() != step.isReady {
					t.Fatalf("after %+v, the instance is %s", step, i.Status)
				}
			}
			s.stop()
		})
	}
}

func TestServeSurvivesAHealthFunctionThatHangs(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
		var calls atomic.Int32
		release := make(chan struct{})
		defer close(release)
		s := serveHTTP(t, c, p1, WithHealth(func(context.Context) error {
			if calls.Add(1) > 1 {
				<-release
			}
			return nil
		}))
		s.wantReadyAfter(time.Second, true)
		s.wantReadyAfter(time.Minute, false)
		f.wantStatus(registry.Unhealthy)
		if took := s.stop(); took > time.Second || calls.Load() != 2 {
			t.Errorf("the stop took %s after %d calls, want no wait and 2 calls", took, calls.Load())
		}
	})
}

func TestServePassesTTLChecksWithTheHealthFunction(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
		i := p1
		i.Checks = []registry.Check{{Type: registry.CheckTTL, TTL: registry.Duration(time.Second)}}
		s := serveHTTP(t, c, i, WithHealth(func(context.Context) error { return nil }))
		s.wantReadyAfter(time.Second, true)
		index := f.leader.Node.Applied()
		s.wantReadyAfter(time.Minute, true)
		f.wantStatus(registry.Healthy)
		if entries := f.leader.Node.Applied() - index; entries > 0 {
			t.Errorf("a minute without a change took %d log entries", entries)
		}
		s.stop()
	})
}

func TestTTLCheckStaysExpiredWhileTheHealthFunctionHangs(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
		i := p1
		i.Checks = []registry.Check{{Type: registry.CheckTTL, TTL: registry.Duration(3 * time.Second)}}
		var hangs atomic.Bool
		s := serveHTTP(t, c, i, WithHealth(func(ctx context.Context) error {
			if hangs.Load() {
				<-ctx.Done()
			}
			return ctx.Err()
		}))
		s.wantReadyAfter(3*time.Second, true)
		hangs.Store(true)
		time.Sleep(4 * time.Second)
		for range 30 {
			f.wantStatus(registry.Unhealthy)
			time.Sleep(time.Second)
		}
		s.stop()
	})
}

func TestServeUsesTheCertificateOfAnHTTPServer(t *testing.T) {
	withCertificate := httptest.NewTLSServer(nil)
	withCertificate.Close()
	withRegistry(t, 1, func(t *testing.T, _ *faultyNetwork, c *Client) {
		s := startServe(t, c, p1, network.Listen(), &http.Server{TLSConfig: withCertificate.TLS.Clone()})
		transport := withCertificate.Client().Transport.(*http.Transport).Clone()
		transport.DialContext, transport.TLSClientConfig.ServerName = network.DialContext, "example.com"
		response, err := (&http.Client{Transport: transport}).Get("https://" + s.listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		_ = response.Body.Close()
		s.stop()
	})
}

func TestServeStartsDuringAnOutageOnlyIfItIsHealthy(t *testing.T) {
	for _, address := range []string{"", "10.0.0.7"} { // Without an address, it does not get to a registration.
		withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
			f.down(true)
			var db database
			i := p1
			i.Address = address
			s := serveHTTP(t, c, i, WithHealth(db.ping))
			s.wantReadyAfter(time.Minute, false)
			if starting.Load() == 0 {
				t.Error("systemd would have been told that the instance is ready")
			}
			db.isUp.Store(true)
			s.wantReadyAfter(20*time.Second, true)
			f.down(false)
			s.wantReadyAfter(20*time.Second, true)
			f.wantStatus(registry.Healthy)

			f.down(true)
			s.wantReadyAfter(time.Minute, true)
			if took := s.stop(); took > 6*time.Second {
				t.Errorf("the stop took %s, want at most 6 s", took)
			}
		})
	}
}

func TestServeWaitsForARollout(t *testing.T) {
	runHoldTest(t, func(h *holdTest) {
		s := serveHTTP(h.T, newClient(h.T, nil, h.node), instanceWithVersion("new", "2"))
		s.wantReadyAfter(time.Minute, false)
		h.change(api.RolloutPromote)
		s.wantReadyAfter(2*time.Second, true)
		s.stop()
	})
}

func TestServeIgnoresACallerThatDoesNotAcknowledge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startNode(t, newCluster(t, "c"))
		s := serveHTTP(t, newClient(t, nil, n), p1)
		s.wantReadyAfter(time.Second, true)
		for range newClient(t, nil, n).Watch(t.Context(), "payments") {
			s.cancel()
			s.wantReadyAfter(time.Second, false)
			conn, err := network.DialContext(t.Context(), "tcp", s.listener.Addr().String())
			if err != nil {
				t.Fatalf("the server has stopped during the drain: %v", err)
			}
			_ = conn.Close()
			if took := s.stop(); took > 3*time.Second {
				t.Errorf("the stop took another %s", took)
			}
			break
		}
	})
}

// slowServers return a server whose handler calls wait, and a function that makes one request.
var slowServers = map[string]func(wait func()) (Server, func(ctx context.Context, address string) error){
	"HTTP": func(wait func()) (Server, func(context.Context, string) error) {
		server := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) { wait() })}
		return server, func(_ context.Context, address string) error {
			c := http.Client{Transport: &http.Transport{DialContext: network.DialContext, DisableKeepAlives: true}}
			response, err := c.Get("http://" + address)
			if err == nil {
				_, err = io.ReadAll(response.Body)
			}
			return err
		}
	},
	"gRPC": func(wait func()) (Server, func(context.Context, string) error) {
		server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
			wait()
			return stream.SendMsg(&emptypb.Empty{})
		}))
		return server, func(ctx context.Context, address string) error {
			dial := func(ctx context.Context, a string) (net.Conn, error) { return network.DialContext(ctx, "tcp", a) }
			conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithContextDialer(dial),
				grpc.WithTransportCredentials(insecure.NewCredentials()))
			if err != nil {
				return err
			}
			defer conn.Close()
			return conn.Invoke(ctx, "/slow/Call", &emptypb.Empty{}, &emptypb.Empty{})
		}
	},
}

func TestServeFinishesOpenRequestsUntilItsLimit(t *testing.T) {
	for name, newServer := range slowServers {
		for _, needed := range []time.Duration{15 * time.Second, time.Hour} {
			t.Run(name+"/"+needed.String(), func(t *testing.T) {
				withRegistry(t, 1, func(t *testing.T, _ *faultyNetwork, c *Client) {
					defer time.Sleep(needed)
					server, request := newServer(func() { time.Sleep(needed) }) // It ignores its context.
					s := startServe(t, c, p1, network.Listen(), server)
					result := make(chan error, 1)
					go func() { result <- request(t.Context(), s.listener.Addr().String()) }()
					s.wantReadyAfter(time.Second, true)
					took := s.stop()
					synctest.Wait()
					if len(result) == 0 || took > min(needed, 22*time.Second) {
						t.Fatalf("Serve returned after %s; requests that have ended: %d", took, len(result))
					}
					if err := <-result; (err == nil) != (needed < defaultShutdownTimeout) {
						t.Errorf("the request ended with %v", err)
					}
				})
			})
		}
	}
}

// Neither server ends these connections by itself. They need real sockets, and so real time.
func TestServeCutsOffConnectionsThatItsServerLeavesOpen(t *testing.T) {
	hijack := func(w http.ResponseWriter, _ *http.Request) {
		conn, _, _ := http.NewResponseController(w).Hijack()
		defer conn.(*net.TCPConn).Close()
		_, _ = io.WriteString(conn, "hijacked")
		_, _ = io.Copy(io.Discard, conn)
	}
	for sent, server := range map[string]Server{
		"GET / HTTP/1.1\r\nHost: a\r\n\r\n": &http.Server{Handler: http.HandlerFunc(hijack)},
		"PRI":                               grpc.NewServer(),
	} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		c := newClient(t, nil, startNode(t, newCluster(t, "c")))
		s := startServe(t, c, p1, l, server, WithShutdownTimeout(50*time.Millisecond))
		conn, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(time.Minute))
		_, _ = io.WriteString(conn, sent)
		if _, err := conn.Read(make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
		s.stop()
		if _, err := io.Copy(io.Discard, conn); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("the connection to the %T is still open", server)
		}
	}
}

func TestClosedConnectionsAreForgotten(t *testing.T) {
	inner, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l := &trackingListener{Listener: inner}
	defer l.Close()
	for range 50 {
		caller, dialErr := net.Dial("tcp", l.Addr().String())
		conn, err := l.Accept()
		if err := errors.Join(dialErr, err, caller.Close(), conn.Close()); err != nil {
			t.Fatal(err)
		}
	}
	if len(l.sockets) > 2 {
		t.Errorf("the listener remembers %d closed connections", len(l.sockets))
	}
}

func TestServeRecordsACrashOnlyIfItsServerFails(t *testing.T) {
	for _, want := range []error{net.ErrClosed, http.ErrServerClosed} {
		withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
			server := &http.Server{}
			s := startServe(t, c, p1, network.Listen(), server)
			s.wantReadyAfter(time.Second, true)
			isCrash := want == net.ErrClosed
			if isCrash {
				_ = s.listener.Close()
			} else {
				_ = server.Close()
			}
			if err := <-s.result; !errors.Is(err, want) || f.has("p1") {
				t.Errorf("got %v, and registered is %t; want %v and false", err, f.has("p1"), want)
			}
			query := apiclient.TransitionQuery{Service: "payments"}
			history, err := apiclient.Do(t.Context(), c.calls, apiclient.GetTransitions(query))
			if err != nil || (history.Body.Transitions[0].Instance.Exit != nil) != isCrash {
				t.Errorf("after %v, the history is %+v, %v", want, history.Body, err)
			}
		})
	}
}

func TestServeEndsWithItsClient(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, _ *faultyNetwork, c *Client) {
		s := serveHTTP(t, c, p1)
		s.wantReadyAfter(time.Second, true)
		_ = c.Close()
		for _, s := range []*served{s, serveHTTP(t, c, p1)} {
			if err := <-s.result; !errors.Is(err, ErrClosed) {
				t.Errorf("got %v, want ErrClosed", err)
			}
			s.wantClosed()
		}
	})
}

type addressedListener struct {
	net.Listener
	address net.Addr
}

func (l addressedListener) Addr() net.Addr { return l.address }

func listenAt(ip string) net.Listener {
	return addressedListener{network.Listen(), &net.TCPAddr{IP: net.ParseIP(ip), Port: 8080}}
}

type unstoppableServer struct{ Server }

func TestServeRefusesMistakesAtOnceEvenDuringAnOutage(t *testing.T) {
	withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, c *Client) {
		f.down(true)
		socket := addressedListener{network.Listen(), &net.UnixAddr{Name: "/run/shop"}}
		withIdentity := &Client{config: Config{Identity: "shop"}}
		for want, s := range map[string]*served{
			"service":               serveHTTP(t, c, registry.Instance{Service: "no name"}),
			"must not be negative":  serveHTTP(t, c, p1, WithShutdownTimeout(-1)),
			"has the identity shop": serveHTTP(t, withIdentity, p1),
			"listener is nil":       startServe(t, c, p1, nil, &http.Server{}),
			"cannot be stopped":     startServe(t, c, p1, network.Listen(), unstoppableServer{}),
			"/run/shop has no IP":   startServe(t, c, p1, socket, &http.Server{}),
		} {
			start := time.Now()
			if err := <-s.result; err == nil || !strings.Contains(err.Error(), want) || time.Since(start) > 0 {
				t.Errorf("got %v after %s, want %q at once", err, time.Since(start), want)
			}
			if s.listener != nil {
				s.wantClosed()
			}
		}
	})
}

func TestServeRegistersAnAddressThatReachesTheListener(t *testing.T) {
	for _, c := range []struct{ listening, set, want string }{
		{"::", "", "127.0.0.1"},
		{"0.0.0.0", "", "127.0.0.1"},
		{"127.0.0.9", "", "127.0.0.9"},
		{"10.0.0.7", "", "10.0.0.7"},
		{"::", "shop.example", "shop.example"},
	} {
		withRegistry(t, 1, func(t *testing.T, f *faultyNetwork, client *Client) {
			i := p1
			i.Address = c.set
			s := startServe(t, client, i, listenAt(c.listening), &http.Server{})
			s.wantReadyAfter(time.Second, true)
			if got := f.stored(); got.Address != c.want || got.Port != 8080 {
				t.Errorf("%+v: got %s and port %d", c, got.Address, got.Port)
			}
			s.stop()
		})
	}
}

func TestListenerThatCallersCannotReachIsAnError(t *testing.T) {
	for _, c := range [][2]string{{"127.0.0.1", "10.0.0.7"}, {"::1", "2001:db8::7"}, {"0.0.0.0", "2001:db8::7"}} {
		if got, err := reachableAddress(netip.MustParseAddr(c[0]), netip.MustParseAddr(c[1])); err == nil {
			t.Errorf("a listener at %s on the machine %s is registered as %s", c[0], c[1], got)
		}
	}
}

func TestServeWithAnIdentityIsReadyOnlyWithItsCertificate(t *testing.T) {
	for _, isWrapped := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			n := startNode(t, newCluster(t, "c"))
			n.intercept(refuse)
			c := newClient(t, func(c *Config) { c.Identity, c.RejectPlaintext = "payments", true }, n)
			l := network.Listen()
			if isWrapped {
				l = c.Listener(l)
			}
			i := p1
			i.Address = "127.0.0.1"
			showCaller := func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, CallerOf(r)) }
			s := startServe(t, c, i, l, &http.Server{Handler: http.HandlerFunc(showCaller)})
			s.wantReadyAfter(time.Minute, false)

			pki := testutil.NewPKI(t)
			c.identity.Update(testutil.ServiceCertificate(t, pki, "payments"), nil)
			n.intercept(func(w http.ResponseWriter, r *http.Request) bool {
				return r.URL.Path == api.PathCertificates && unresponsive(w, r)
			})
			s.wantReadyAfter(time.Minute, true)

			shop := mtls.NewIdentity("shop", testutil.ServiceCertificate(t, pki, "shop"))
			dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
				connect := func() (net.Conn, error) { return network.DialContext(ctx, "tcp", l.Addr().String()) }
				return shop.Dial(ctx, connect, "payments", mtls.HTTP1)
			}
			response, err := (&http.Client{Transport: &http.Transport{DialContext: dial}}).Get("http://payments")
			if err != nil {
				t.Fatal(err)
			}
			if caller, err := io.ReadAll(response.Body); string(caller) != "shop" {
				t.Errorf("the caller is %q, %v, want shop", caller, err)
			}
			s.stop()
		})
	}
}

func TestSystemdIsNotifiedWhenAllServersAreReady(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	systemd, err := net.ListenPacket("unixgram", path)
	if err != nil {
		t.Skip(err)
	}
	defer systemd.Close()
	t.Setenv(sdnotify.SocketVariable, path)
	var readyMessages atomic.Int32
	flushed := make(chan struct{})
	go func() {
		for buffer := make([]byte, 4096); ; {
			switch n, _, err := systemd.ReadFrom(buffer); {
			case err != nil:
				return
			case string(buffer[:n]) == sdnotify.Ready:
				readyMessages.Add(1)
			case string(buffer[:n]) == "flush":
				flushed <- struct{}{}
			}
		}
	}()
	withRegistry(t, 1, func(t *testing.T, _ *faultyNetwork, c *Client) {
		var db database
		serveHTTP(t, c, registry.Instance{Service: "stock"})
		s := serveHTTP(t, c, p1, WithHealth(db.ping))
		for want, isUp := range []bool{false, true} {
			db.isUp.Store(isUp)
			s.wantReadyAfter(3*time.Second, isUp)
			if err := sdnotify.Send(path, "flush"); err != nil {
				t.Fatal(err)
			}
			if <-flushed; int(readyMessages.Load()) != want {
				t.Errorf("systemd got READY=1 %d times, want %d", readyMessages.Load(), want)
			}
		}
	})
}
