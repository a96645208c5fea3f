package mtls

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/url"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/memnet"
	"github.com/musterhq/muster/registry"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

var withoutLog = ServerConfig{Logger: slog.New(slog.DiscardHandler)}

func only(names ...string) *registry.Access { return &registry.Access{Allow: names, Enforce: true} }

// payments is a listener of that service.
type payments struct {
	*Listener
	t    *testing.T
	pki  string
	dial func() net.Conn
}

// listen uses a socket, unless it gets a network in memory.
func listen(t *testing.T, network *memnet.Network) payments {
	p := payments{t: t, pki: testutil.NewPKI(t)}
	var inner net.Listener
	dial := new(net.Dialer).DialContext
	if network != nil {
		inner, dial = network.Listen(), network.DialContext
	} else {
		var err error
		inner, err = net.Listen("tcp", "127.0.0.1:0")
		must(t, err)
	}
	p.Listener = NewServer(p.identity("payments"), withoutLog).Listen(inner)
	t.Cleanup(func() { _ = p.Close() })
	p.dial = func() net.Conn {
		conn, err := dial(t.Context(), "tcp", inner.Addr().String())
		must(t, err)
		t.Cleanup(func() { _ = conn.Close() })
		return conn
	}
	return p
}

func (p payments) identity(name string) *Identity {
	return FixedIdentity(testutil.ServiceCertificate(p.t, p.pki, name))
}

func (p payments) echo(rules *registry.Access) payments {
	p.server.SetRules(rules)
	go func() {
		for conn, err := p.Accept(); err == nil; conn, err = p.Accept() {
			go func() {
				defer conn.Close()
				_, _ = io.Copy(conn, conn)
			}()
		}
	}()
	return p
}

func (p payments) dialAs(name string) (*Conn, error) {
	return p.identity(name).Secure(p.t.Context(), p.dial(), "payments", HTTP1)
}

func ping(conn net.Conn) error {
	_, _ = conn.Write([]byte("p"))
	_, err := io.ReadFull(conn, make([]byte, 1))
	return err
}

// forge returns a certificate of shop with changes, which the services' CA has signed.
func (p payments) forge(change func(*x509.Certificate)) tls.Certificate {
	ca, pair := p.load("services"), testutil.ServiceCertificate(p.t, p.pki, "shop").Pair
	change(pair.Leaf)
	encoded, err := x509.CreateCertificate(rand.Reader, pair.Leaf, ca.Leaf, pair.Leaf.PublicKey, ca.PrivateKey)
	must(p.t, err)
	return tls.Certificate{Certificate: [][]byte{encoded}, PrivateKey: pair.PrivateKey}
}

func (p payments) withURIs(uris ...string) tls.Certificate {
	return p.forge(func(c *x509.Certificate) {
		c.URIs = nil
		for _, text := range uris {
			u, _ := url.Parse(text)
			c.URIs = append(c.URIs, u)
		}
	})
}

func (p payments) load(name string) tls.Certificate {
	pair, err := tls.LoadX509KeyPair(p.pki+"/"+name+".crt", p.pki+"/"+name+".key")
	must(p.t, err)
	return pair
}

func otherClient(pair tls.Certificate, protocols ...string) *tls.Config {
	return &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{pair}, NextProtos: protocols}
}

func TestRefusedCallers(t *testing.T) {
	p := listen(t, nil).echo(only("shop"))
	const shop = "spiffe://muster/service/shop"
	valid := p.withURIs(shop)
	must(t, ping(tls.Client(p.dial(), otherClient(valid))))
	must(t, ping(tls.Client(p.dial(), otherClient(p.withURIs("spiffe://muster/node")))))

	oldTLS := otherClient(valid)
	oldTLS.MaxVersion = tls.VersionTLS12
	for name, config := range map[string]*tls.Config{
		"no certificate": {InsecureSkipVerify: true},
		"another name":   otherClient(p.withURIs(shop + "s")),
		"expired": otherClient(p.forge(func(c *x509.Certificate) {
			c.NotAfter = time.Now().Add(-time.Minute)
		})),
		"CA of another cluster":   otherClient(testutil.ServiceCertificate(t, testutil.NewPKI(t), "shop").Pair),
		"name of another cluster": otherClient(p.withURIs("spiffe://staging/service/shop")),
		"a node":                  otherClient(p.load("n1/tls")),
		"an operator":             otherClient(p.load("operator/tls")),
		"two names":               otherClient(p.withURIs(shop, shop+"s")),
		"encoded name":            otherClient(p.withURIs("spiffe://muster/service/%73hop")),
		"another scheme":          otherClient(p.withURIs("https://muster/service/shop")),
		"only the DNS name":       otherClient(p.withURIs()),
		"a CA":                    otherClient(p.forge(func(c *x509.Certificate) { c.IsCA = true })),
		"only for servers": otherClient(p.forge(func(c *x509.Certificate) {
			c.ExtKeyUsage = c.ExtKeyUsage[:1]
		})),
		"certificate without key": otherClient(tls.Certificate{
			Certificate: valid.Certificate, PrivateKey: p.withURIs(shop).PrivateKey,
		}),
		"TLS 1.2 with a valid one": oldTLS,
	} {
		if err := ping(tls.Client(p.dial(), config)); !auth.IsTLSError(err) {
			t.Errorf("%s: got %v, want a TLS alert", name, err)
		}
	}
	if ping(p.dial()) == nil {
		t.Error("a plain caller was accepted")
	}
	if _, err := p.dialAs("billing"); !errors.Is(err, ErrRefused) {
		t.Errorf("with the status byte: got %v, want %v", err, ErrRefused)
	}
	valid.Certificate = append(valid.Certificate,
		p.forge(func(c *x509.Certificate) { c.SubjectKeyId = make([]byte, 2*maxHandshakeBytes) }).Certificate...)
	if ping(tls.Client(p.dial(), otherClient(valid))) == nil {
		t.Error("a very large handshake was accepted")
	}
}

func TestCallerRefusesTheIdentityOfAnotherService(t *testing.T) {
	p := listen(t, nil).echo(nil)
	if _, err := p.identity("shop").Secure(t.Context(), p.dial(), "ledger", HTTP1); !errors.Is(err, ErrOtherIdentity) {
		t.Errorf("got %v, want %v", err, ErrOtherIdentity)
	}
}

func TestOtherClientsGetTheirProtocol(t *testing.T) {
	p := listen(t, nil).echo(nil)
	for want, offered := range map[string][]string{"": nil, "h2": {"h2"}, "http/1.1": {"h2", "http/1.1"}} {
		conn := tls.Client(p.dial(), otherClient(p.withURIs("spiffe://muster/service/shop"), offered...))
		_, _ = conn.Write([]byte("hello"))
		must(t, conn.CloseWrite())
		if got, err := io.ReadAll(conn); err != nil || string(got) != "hello" ||
			conn.ConnectionState().NegotiatedProtocol != want {
			t.Errorf("with %q: got %q and %v over %q", offered, got, err, conn.ConnectionState().NegotiatedProtocol)
		}
	}
}

func TestCallerLearnsThatTheApplicationIsDown(t *testing.T) {
	p := listen(t, nil)
	p.server.SetRules(nil)
	go func() {
		if c, err := p.Next(); err == nil {
			c.Decline()
		}
	}()
	if _, err := p.dialAs("shop"); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("got %v, want a refused connection", err)
	}
}

func TestChangesCloseTheConnectionsThatTheyRefuse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := listen(t, new(memnet.Network)).echo(nil)
		go p.server.FollowCAs(t.Context())
		shop, _ := p.dialAs("shop")
		billing, _ := p.dialAs("billing-eu")
		plain := p.dial()
		wantOpen := func(want string) {
			t.Helper()
			if got := fmt.Sprint(ping(plain) == nil, ping(shop) == nil, ping(billing) == nil); got != want {
				t.Errorf("open: %s, want %s", got, want)
			}
		}
		wantOpen("true true true")
		must(t, p.Close())
		time.Sleep(2 * auth.DefaultServiceValidity)
		p.server.SetRules(only("*"))
		wantOpen("false true true")
		p.server.SetRules(only("billing*"))
		wantOpen("false false true")
		p.server.id.Update(testutil.ServiceCertificate(t, testutil.NewPKI(t), "payments"), nil)
		synctest.Wait()
		wantOpen("false false false")
	})
}

func TestListenerAcceptsNothingWithoutRulesOrCertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := listen(t, new(memnet.Network))
		if _, err := p.dial().Write([]byte("GET")); err == nil {
			t.Error("the listener reads without its rules")
		}
		must(t, ping(p.echo(nil).dial()))
		time.Sleep(auth.DefaultServiceValidity)
		if ping(p.dial()) == nil {
			t.Error("the listener accepts with an expired certificate")
		}
	})
}

func TestDelayDoesNotChangeTheProtocol(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := listen(t, new(memnet.Network)).echo(nil)
		lateTLS, latePlain, silent := p.dial(), p.dial(), p.dial()
		time.Sleep(plainIdleTimeout - time.Second)
		secure, err := p.identity("shop").Secure(t.Context(), lateTLS, "payments", HTTP1)
		must(t, err)
		must(t, ping(secure))
		must(t, ping(latePlain))
		time.Sleep(2 * time.Second)
		if ping(silent) == nil {
			t.Error("a silent connection stays open without a limit")
		}
	})
}

func TestSlowHandshakesOfABurstSucceed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := listen(t, new(memnet.Network)).echo(only("shop"))
		first := p.dial()
		for range 2000 {
			p.dial()
		}
		time.Sleep(handshakeTimeout / 2)
		_, err := p.identity("shop").Secure(t.Context(), first, "payments", HTTP1)
		must(t, err)
	})
}

func TestSlowHandshakesKeepNobodyOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := listen(t, new(memnet.Network)).echo(only("shop"))
		for _, c := range []struct {
			slow int
			wait time.Duration
		}{{maxPending - 1, 0}, {10, time.Second}} {
			start := time.Now()
			for range c.slow {
				_, _ = p.dial().Write([]byte{tlsStart})
			}
			if _, err := p.dialAs("shop"); err != nil || time.Since(start) > c.wait {
				t.Errorf("got %v after %s, want a connection within %s", err, time.Since(start), c.wait)
			}
		}
		time.Sleep(handshakeTimeout + time.Second)
		if n := len(p.pending); n != 1 { // the next one
			t.Errorf("%d connections are pending", n)
		}
	})
}

func TestProbeOfThePortDoesNotReachTheApplication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := listen(t, new(memnet.Network))
		p.server.SetRules(nil)
		probe := p.dial()
		synctest.Wait()
		must(t, probe.Close())
		time.AfterFunc(time.Hour, func() { _ = p.Close() })
		if _, err := p.Accept(); err == nil {
			t.Error("the application got an empty connection")
		}
	})
}

func TestReportTellsWhetherACallerWasRefused(t *testing.T) {
	p := listen(t, nil).echo(nil)
	for _, rules := range []*registry.Access{only("shop"), nil} {
		p.server.SetRules(rules)
		_ = ping(p.dial())
		if got := p.server.Report().Callers; len(got) != 1 || got[0].Refused != rules.Enforced() {
			t.Errorf("with the rules %q: got %v", rules, got)
		}
	}
}

func TestCallersAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := listen(t, new(memnet.Network)).server
		s.SetRules(only("shop"))
		for n := range api.MaxCallers + 10 {
			_ = s.admit(&Incoming{peer: verifiedAs(t, s, fmt.Sprint("refused-", n))})
			time.Sleep(time.Second)
		}
		if r := s.Report(); len(r.Callers) != api.MaxCallers ||
			time.Duration(r.Period) != (api.MaxCallers+1)*time.Second {
			t.Errorf("%d callers of the last %s", len(r.Callers), r.Period)
		}
		must(t, s.admit(&Incoming{peer: verifiedAs(t, s, "shop")}))
		time.Sleep(2 * api.CallerRetention)
		if got := s.Report().Callers; len(got) != 1 || got[0] != (api.SeenCaller{Name: "shop"}) {
			t.Errorf("got %v, want only the caller that is still connected", got)
		}
	})
}

func verifiedAs(t *testing.T, s *Server, name string) auth.Peer {
	own := s.id.State().Certificate
	peer, err := own.Verify([]*x509.Certificate{own.Pair.Leaf}, x509.ExtKeyUsageClientAuth)
	must(t, err)
	peer.Name = name
	return peer
}

// recordedConn sends fixed data, and keeps what it receives.
type recordedConn struct {
	net.Conn
	sends    io.Reader
	received bytes.Buffer
}

func (c *recordedConn) Read(p []byte) (int, error)  { return c.sends.Read(p) }
func (c *recordedConn) Write(p []byte) (int, error) { return c.received.Write(p) }

// Without a key, no data are admitted if the rules are enforced.
// Otherwise all that is not TLS arrives unchanged, without an identity.
func FuzzListener(f *testing.F) {
	server := NewServer(FixedIdentity(testutil.ServiceCertificate(f, testutil.NewPKI(f), "payments")), withoutLog)
	hello := &recordedConn{sends: new(bytes.Buffer)}
	_ = tls.Client(hello, &tls.Config{
		InsecureSkipVerify: true, NextProtos: []string{protocol}, CurvePreferences: []tls.CurveID{tls.X25519},
	}).Handshake()
	long := bytes.Repeat([]byte("GET /"), startBytes/4)
	for _, data := range [][]byte{nil, {tlsStart}, hello.received.Bytes(), long} {
		f.Add(data, false)
		f.Add(data, true)
	}
	f.Fuzz(func(t *testing.T, data []byte, enforce bool) {
		server.SetRules(&registry.Access{Allow: []string{"*"}, Enforce: enforce})
		pipe, _ := net.Pipe()
		c := newIncoming(server, &recordedConn{Conn: pipe, sends: bytes.NewReader(data)})
		defer c.Close()
		err := c.open(t.Context())
		if admitted := !enforce && len(data) > 0 && data[0] != tlsStart; admitted != (err == nil) {
			t.Fatalf("got %v, want to be admitted: %t", err, admitted)
		}
		if got, _ := io.ReadAll(c); err == nil && (!bytes.Equal(got, data) || CallerAt(c.LocalAddr()) != "") {
			t.Errorf("got %q from %q", got, CallerAt(c.LocalAddr()))
		}
	})
}
