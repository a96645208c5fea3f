package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	nethttp "net/http"
	"net/url"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/client/grpcresolver"
	"github.com/musterhq/muster/client/mesh"
	"github.com/musterhq/muster/cmd/muster/internal/nodeadmin"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/mtls"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/server"
)

// secureMesh is a secure node for applications with identities.
type secureMesh struct {
	t                     *testing.T
	pki, addr, asOperator string
	stopNode              func()
}

func startSecureMesh(t *testing.T) secureMesh { return startSecureMeshWith(t, testutil.NewPKI(t)) }

func startSecureMeshWith(t *testing.T, pki string) secureMesh {
	t.Parallel()
	return startSerialSecureMesh(t, pki)
}

func startSerialSecureMesh(t *testing.T, pki string) secureMesh {
	s, err := server.Start(t.Context(), server.Config{
		ID: "n1", DataDir: t.TempDir(), TLSDir: pki + "/n1", HTTPAddr: "127.0.0.1:0", PeerAddr: "127.0.0.1:0",
		GossipAddr: "127.0.0.1:0",
	})
	must(t, err)
	m := secureMesh{
		t, pki, s.HTTPAddr(), " --tls-dir " + pki + "/operator",
		sync.OnceFunc(func() { _ = nodeadmin.CloseNode(t.Context(), s) }),
	}
	t.Cleanup(m.stopNode)
	eventually(t, s.Ready)
	return m
}

func (m secureMesh) operator(line string) result { return run(m.t, m.addr, line+m.asOperator) }

// token returns the flags for a new token.
func (m secureMesh) token(permissions string) string {
	file := m.t.TempDir() + "/token"
	testutil.WriteFile(m.t, file, m.operator("token create test "+permissions).wantSuccess().stdout)
	return " --ca-file " + m.pki + "/ca.crt --token-file " + file
}

func (m secureMesh) client(config client.Config) *client.Client {
	config.Addrs, config.TLSDir = []string{m.addr}, m.pki+"/operator"
	c, err := client.New(config)
	must(m.t, err)
	m.t.Cleanup(func() { _ = c.Close() })
	return c
}

func (m secureMesh) register(c *client.Client, service string, l net.Listener, checks ...registry.Check) {
	_, err := c.Register(m.t.Context(),
		registry.Instance{Service: service, Address: "127.0.0.1", Port: l.Addr().(*net.TCPAddr).Port, Checks: checks})
	must(m.t, err)
}

// serveCaller responds with the identity and the address of each caller.
func (m secureMesh) serveCaller(l net.Listener) {
	s := &nethttp.Server{Handler: nethttp.HandlerFunc(func(w nethttp.ResponseWriter, r *nethttp.Request) {
		fmt.Fprintf(w, "caller=%s from %s", client.CallerOf(r), r.RemoteAddr)
	})}
	go func() { _ = s.Serve(l) }()
	m.t.Cleanup(func() { _ = s.Close() })
}

// poster returns a function that returns the response to a POST, or its error.
func (m secureMesh) poster(transport nethttp.RoundTripper, url string) func() string {
	return func() string {
		response, err := (&nethttp.Client{Transport: transport}).Post(url, "", strings.NewReader("order"))
		if err != nil {
			return fmt.Sprint("refused=", errors.Is(err, mesh.ErrRefused), " ", err)
		}
		defer response.Body.Close()
		body, _ := io.ReadAll(response.Body)
		return fmt.Sprint(response.StatusCode, " ", response.Header.Get("Proxy-Status"), string(body))
	}
}

func (m secureMesh) posterOf(c *client.Client, url string) func() string {
	transport := mesh.NewTransport(c)
	m.t.Cleanup(func() { _ = transport.Close() })
	return m.poster(transport, url)
}

func (m secureMesh) want(got, want string) {
	m.t.Helper()
	if !strings.Contains(got, want) {
		m.t.Errorf("got %q, want %q", got, want)
	}
}

func (m secureMesh) await(observe func() string, want string) {
	m.t.Helper()
	eventually(m.t, func() error {
		if got := observe(); !strings.Contains(got, want) {
			time.Sleep(100 * time.Millisecond) // Most tries cost a handshake.
			return fmt.Errorf("got %q, want %q", got, want)
		}
		return nil
	})
}

func everySecond(kind registry.CheckType) registry.Check {
	return registry.Check{Type: kind, Interval: registry.Duration(time.Second), Rise: 1}
}

// Slow: the first call report is sent after 3 s, and real sockets rule out virtual time.
func TestAllowAccessAndEnforce(t *testing.T) {
	m := startSecureMesh(t)
	payments, l := m.client(client.Config{Identity: "Payments"}), listen(t)
	m.register(payments, "payments", l) // before the listener, which must register it again
	m.serveCaller(payments.Listener(l))
	m.await(func() string { return m.operator("discover payments -o json").stdout }, `"identity": true`)
	shopClient := m.client(client.Config{Identity: "shop"})
	shop, plain := m.posterOf(shopClient, "http://payments/"), m.posterOf(m.client(client.Config{}), "http://payments/")
	m.want(shop(), "caller=shop ")
	m.want(plain(), "caller= ")

	run(t, m.addr, "allow payments shop"+m.token("--write payments")).wantError(exitDenied, "operator")
	m.operator("allow payments Shop billing*").wantSuccess()
	access := func() string { return strings.Join(strings.Fields(m.operator("access payments").stdout), " ") }
	m.await(access, "ago would be refused shop mutual TLS")
	unprotected := listen(t)
	m.serveCaller(unprotected)
	m.register(m.client(client.Config{}), "payments", unprotected)
	m.operator("enforce payments on").wantError(exitConflict, "would be refused: 127.0.0.1", "have no identity")
	m.operator("enforce payments on --force").wantSuccess()
	m.want(plain(), "refused=true")
	for range 20 {
		m.want(shop(), "caller=shop ")
	}

	dialer, err := mesh.NewDialer(shopClient)
	must(t, err)
	defer dialer.Close()
	open, err := dialer.DialService(t.Context(), "payments")
	must(t, err)
	defer open.Close()
	m.operator("allow payments shop --remove").wantSuccess()
	_, _ = io.WriteString(open, "GET / HTTP/1.0\r\n\r\n")
	if got, _ := io.ReadAll(open); len(got) > 0 {
		t.Errorf("the connection still works after the confirmation: %s", got)
	}
	m.await(shop, "refused=true")
	for range 30 { // They open no circuit breaker.
		m.want(shop(), "after 1 try: mTLS handshake: access denied: shop is not allowed to call payments")
	}
	m.operator("allow payments shop").wantSuccess()
	m.want(shop(), "caller=shop ")
	m.operator("enforce payments off").wantSuccess()
	m.want(plain(), "200")
}

type callerHealth struct {
	healthpb.UnimplementedHealthServer
}

func (callerHealth) Check(ctx context.Context, _ *healthpb.HealthCheckRequest) (*healthpb.HealthCheckResponse, error) {
	p, _ := peer.FromContext(ctx)
	err := grpc.SetHeader(ctx,
		metadata.Pairs("seen", fmt.Sprintf("caller=%s from %s", grpcresolver.CallerOf(ctx), p.Addr)))
	return &healthpb.HealthCheckResponse{Status: healthpb.HealthCheckResponse_SERVING}, err
}

func TestChecksPassTheRulesAndANewIssuerMovesConnections(t *testing.T) {
	// The node trusts both CAs, as after the first step of a rotation.
	// Otherwise its checks would reject the new certificates.
	current, next := testutil.NewPKI(t), testutil.NewPKI(t)
	for _, pki := range []string{current, next} {
		testutil.Concatenate(t, pki+"/n1/services.crt", current+"/services.crt", next+"/services.crt")
	}
	m := startSecureMeshWith(t, current)
	clients, listeners := map[string]*client.Client{"shop": m.client(client.Config{Identity: "shop"})},
		map[string]net.Listener{}
	for _, name := range []string{"payments", "ledger"} {
		m.operator("allow " + name + " shop").wantSuccess()
		m.operator("enforce " + name + " on").wantSuccess()
		clients[name] = m.client(client.Config{Identity: name})
		listeners[name] = clients[name].Listener(listen(t))
	}
	m.serveCaller(listeners["payments"])
	ledger := grpc.NewServer()
	healthpb.RegisterHealthServer(ledger, callerHealth{})
	go func() { _ = ledger.Serve(listeners["ledger"]) }()
	defer ledger.Stop()
	m.register(clients["payments"], "payments", listeners["payments"], everySecond(registry.CheckHTTP),
		everySecond(registry.CheckTCP))
	m.register(clients["ledger"], "ledger", listeners["ledger"], everySecond(registry.CheckGRPC))

	resolver, err := grpcresolver.New(clients["shop"])
	must(t, err)
	conn, err := grpc.NewClient("muster:///ledger", grpc.WithResolvers(resolver),
		grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(t, err)
	defer conn.Close()
	overHTTP, overGRPC := m.posterOf(clients["shop"], "http://payments/"), func() string {
		var header metadata.MD
		_, err := healthpb.NewHealthClient(conn).
			Check(t.Context(), &healthpb.HealthCheckRequest{}, grpc.Header(&header))
		return fmt.Sprint(header["seen"], err)
	}
	m.await(overHTTP, "caller=shop ")
	m.await(overGRPC, "caller=shop ")

	beforeHTTP, beforeGRPC := overHTTP(), overGRPC()
	for _, name := range []string{"payments", "ledger", "shop"} {
		mtls.IdentityOf(clients[name]).Update(testutil.ServiceCertificate(t, next, name), nil)
	}
	m.await(func() string {
		return fmt.Sprint("moved: ", overHTTP() != beforeHTTP, overGRPC() != beforeGRPC)
	}, "moved: true true")
	m.want(overHTTP(), "caller=shop ")
	m.want(overGRPC(), "caller=shop ")
	m.operator("allow ledger shop --remove").wantSuccess()
	m.await(overGRPC, "shop is not allowed to call ledger")

	// A check of another service gets neither a new connection nor the open one of the node. This comes last, because
	// each of its failed handshakes can make payments renew its certificate.
	_, port, _ := net.SplitHostPort(listeners["payments"].Addr().String())
	m.operator("register thief --mtls --check-http /health --interval 1s --address 127.0.0.1 --port " + port).
		wantSuccess()
	m.await(func() string { return m.operator("why thief").stdout }, "identity of a different service")
}

func TestRulesHoldWithoutInstancesAndWithoutNodes(t *testing.T) {
	m := startSecureMesh(t)
	wantRules := func(c *client.Client) net.Listener {
		l := c.Listener(listen(t))
		m.serveCaller(l)
		for name, want := range map[string]error{"shop": nil, "billing": mtls.ErrRefused} {
			raw, err := net.Dial("tcp", l.Addr().String())
			must(t, err)
			_, err = mtls.FixedIdentity(testutil.ServiceCertificate(t, m.pki, name)).
				Secure(t.Context(), raw, "payments", mtls.HTTP1)
			if _ = raw.Close(); !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", name, err, want)
			}
		}
		return l
	}
	m.operator("allow payments shop").wantSuccess()
	m.operator("enforce payments on").wantSuccess()
	var configs []client.Config
	for _, register := range []bool{false, true} {
		config := client.Config{Identity: "payments", IdentityDir: t.TempDir(), CacheFile: t.TempDir() + "/cache"}
		c := m.client(config)
		if l := wantRules(c); register {
			m.register(c, "payments", l)
			_, err := c.Discover(t.Context(), "payments")
			must(t, err)
		}
		must(t, c.Close())
		configs = append(configs, config)
	}
	m.stopNode()
	for _, config := range configs {
		wantRules(m.client(config))
	}
}

func TestInstanceWithAnExpiredCertificateLosesItsLease(t *testing.T) {
	m := startSecureMesh(t)
	c := m.client(client.Config{Identity: "web"})
	defer c.Listener(listen(t)).Close()
	_, err := c.Register(t.Context(), registry.Instance{Service: "web", Address: "127.0.0.1", Port: 1},
		client.WithTTL(time.Second))
	must(t, err)
	expired := testutil.ServiceCertificate(t, m.pki, "web")
	expired.Pair.Leaf.NotAfter = time.Now()
	mtls.IdentityOf(c).Update(expired, errors.New("no renewal"))
	m.await(func() string { return m.operator("enforce web on --force").stderr }, "their old rules")
}

func TestRunForwardsAndProxyCalls(t *testing.T) {
	m := startSecureMesh(t)
	application, proxy := listen(t), testutil.FreeAddress(t)
	own := testutil.FreeAddress(t)
	_, port, _ := net.SplitHostPort(own)
	m.serveCaller(application)
	wait, exit := exitOnRequest(t)
	dir := t.TempDir()
	c := start(t, m.addr,
		fmt.Sprintf("run web --address 127.0.0.1 --port %s --identity-dir %s --forward %s --proxy "+
			"--proxy-listen %s%s -- sh -c",
			port, dir, application.Addr(), proxy, m.token("--write web --identity web")), "ls "+dir+"; "+wait)
	c.stdout.waitFor(t, "ca.crt\ntls.crt\ntls.key")
	c.stderr.waitFor(t, "registered web")
	toProxy := &nethttp.Transport{
		DisableKeepAlives: true, Proxy: nethttp.ProxyURL(&url.URL{Scheme: "http", Host: proxy}),
	}
	call := m.poster(toProxy, "http://web/")
	m.operator("enforce web on --force").wantSuccess()
	m.want(call(), "403 muster; error=http_request_denied")
	m.operator("allow web web").wantSuccess()
	m.want(call(), "200")

	must(t, application.Close())
	// Only a failed call shows the forwarder that the application is gone.
	m.want(m.posterOf(m.client(client.Config{Identity: "web"}), "http://web/")(), "mesh: service web")
	m.await(m.poster(&nethttp.Transport{}, "http://"+own), "connection refused")
	again, err := net.Listen("tcp", application.Addr().String())
	must(t, err)
	m.serveCaller(again)
	m.await(func() string { return m.posterOf(m.client(client.Config{Identity: "web"}), "http://web/")() }, "200")
	exit()
	c.wantStatus(0)
}

func TestIdentityMistakes(t *testing.T) {
	m := startSecureMesh(t)
	for line, want := range map[string]string{
		"proxy --identity shop --listen :0":                       "only on loopback",
		"proxy --identity a/b --listen 127.0.0.1:0":               "not a valid identity",
		"proxy --identity-dir d --listen 127.0.0.1:0":             "require --identity",
		"run web --forward 127.0.0.1:2 -- true":                   "--forward requires --port",
		"run web --port 1 --allow-plain -- true":                  "requires --forward",
		"run web --port 1 --mtls --forward 127.0.0.1:2 -- true":   "--forward and --mtls",
		"run web --port 1 --address ::1 --forward 127.0.0.1:2":    "use --forward '[::1]:2'",
		"run web --port 1 --identity --forward 0.0.0.0:2 -- true": "invalid --forward",
		"enforce web yes": "on or off",
		"allow web":       "missing CALLER",
	} {
		run(t, m.addr, line).wantError(exitUsage, want)
	}
	line := "run web --port 1 --identity --identity-dir " + t.TempDir()
	run(t, m.addr, line+m.token("--write *")+" -- true").wantError(exitDenied, "--identity web")
	run(t, serveCluster(t), line+" -- true").wantError(exitConflict, "tls-dir", "muster help dev")

	must(t, errors.Join(os.Remove(m.pki+"/n1/services.crt"), os.Remove(m.pki+"/n1/services.key")))
	m.await(func() string { return run(t, m.addr, "run web --port 1 --identity"+m.asOperator+" -- true").stderr },
		"copy services.crt and services.key")
	c := m.client(client.Config{Identity: "web"})
	defer c.Listener(listen(t)).Close()
	if _, err := c.Register(t.Context(),
		registry.Instance{Service: "web", Address: "127.0.0.1", Port: 1}); !errors.Is(err, client.ErrNoCertificate) {
		t.Errorf("an instance whose listener accepts nothing: got %v, want %v", err, client.ErrNoCertificate)
	}
}
