package server

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	nethttp "net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/client/mesh"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/simnet"
	"github.com/musterhq/muster/mtls"
	"github.com/musterhq/muster/registry"
)

// A secure cluster with the default certificates, and two services with enforced mutual TLS, serve
// for nine years. The operator sets them up on the first day, and does nothing after that.
//
// The timers of nine years would take weeks of CPU time, so the nodes and services run only for 15
// minutes at a time: on the first day, across the expiry of the operator's certificate, and across
// the end of each year. In between they are stopped, and only the clock advances. They keep their
// data directories, certificates and caches. So the test finds what expires with the date, but not
// what grows in a running process. test/soak looks for that.
func TestNineYearsWithoutAnOperator(t *testing.T) {
	if testing.Short() || testutil.RaceDetector {
		t.Skip("NOT RUN: run .ci/full test, because this test takes a minute")
	}
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		const day = 24 * time.Hour
		const period = 15 * time.Minute
		began := time.Now()
		d := newDeployment(t, network)
		d.serveFor(period)

		dates := []time.Time{began.Add(90 * day)}
		for year := 1; year <= 9; year++ {
			dates = append(dates, began.Add(time.Duration(year)*365*day))
		}
		dates = append(dates, began.AddDate(9, 0, 0)) // with the leap days
		for _, date := range dates {
			d.stopNodes()
			time.Sleep(time.Until(date) - period/2)
			d.startNodes()
			d.serveFor(period)
		}
	})
}

// deployment is a secure cluster of three nodes, and the files of the services shop and payments.
type deployment struct {
	t       *testing.T
	network *testNetwork
	nodes   []*testNode
	pki     string
	dir     string            // has the certificates and the caches of the services
	tokens  map[string]string // the secrets by service
	log     *testutil.LogBuffer
	rounds  int
}

func newDeployment(t *testing.T, network *testNetwork) *deployment {
	d := &deployment{
		t: t, network: network, pki: testutil.NewPKI(t), dir: t.TempDir(),
		tokens: map[string]string{}, log: new(testutil.LogBuffer),
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("log of the services:\n%s", d.log)
		}
	})
	for _, name := range []string{"n1", "n2", "n3"} {
		n := network.newNode(name)
		n.conf.TLSDir = filepath.Join(d.pki, name)
		n.conf.BootstrapExpect = 3
		d.nodes = append(d.nodes, n)
		n.conf.Join = []string{d.nodes[0].conf.GossipAddr}
	}
	d.startNodes()

	host := network.NewTransport("127.0.2.1")
	defer host.Disconnect(false)
	transport := d.apiTransport(host)
	defer transport.CloseIdleConnections()
	transport.TLSClientConfig.GetClientCertificate = as(t, filepath.Join(d.pki, "operator"), 0).GetClientCertificate
	operator, err := apiclient.NewWith(apiclient.Options{Addresses: d.urls(), Transport: transport})
	d.must("connect as the operator", err)
	defer operator.Close()

	for _, service := range []string{"shop", "payments"} {
		own := auth.Patterns{service}
		permissions := auth.Permissions{Read: auth.Patterns{"payments"}, Write: own, Identity: own}
		request := api.CreateTokenRequest{Name: service, Permissions: permissions}
		token, err := apiclient.Retry(t.Context(), operator, apiclient.CreateToken(request))
		d.must("create a token", err)
		d.tokens[service] = token.Body.Secret
	}
	rules := registry.Policy{Service: "payments", Access: &registry.Access{Allow: []string{"shop"}, Enforce: true}}
	_, err = apiclient.Retry(t.Context(), operator, apiclient.SetPolicy(rules, 0))
	d.must("enforce the access rules", err)
	return d
}

func (d *deployment) startNodes() {
	for _, n := range d.nodes {
		d.must("start "+n.conf.ID, n.tryStart())
	}
	for _, n := range d.nodes {
		testutil.Eventually(d.t, testTimeout, n.Ready)
	}
}

func (d *deployment) stopNodes() {
	for _, n := range d.nodes {
		n.stop()
	}
}

// serveFor runs both services, and checks them every five minutes. At the end, it restarts the
// leader, and checks them again.
func (d *deployment) serveFor(duration time.Duration) {
	ctx := d.t.Context()
	paymentsHost := d.network.NewTransport("127.0.3.1")
	defer paymentsHost.Disconnect(false)
	payments, closePayments := d.newClient("payments", paymentsHost)
	defer closePayments()
	listener, err := paymentsHost.Listen(ctx, "127.0.3.1:8000")
	d.must("listen", err)
	server := &nethttp.Server{Handler: nethttp.HandlerFunc(func(w nethttp.ResponseWriter, r *nethttp.Request) {
		fmt.Fprint(w, "paid by ", client.CallerOf(r))
	})}
	go func() { _ = server.Serve(payments.Listener(listener)) }()
	defer server.Close()
	_, err = payments.Register(ctx, registry.Instance{Service: "payments", ID: "p1", Address: "127.0.3.1", Port: 8000})
	d.must("register payments", err)

	shopHost := d.network.NewTransport("127.0.4.1")
	defer shopHost.Disconnect(false)
	shop, closeShop := d.newClient("shop", shopHost)
	defer closeShop()

	// Each call needs a handshake, because an open connection outlasts its certificates.
	base := &nethttp.Transport{DialContext: dialFrom(shopHost), DisableKeepAlives: true}
	calls, err := mesh.New(shop, mesh.WithBase(base))
	d.must("create the transport", err)
	defer calls.Close()

	for end := time.Now().Add(duration); time.Now().Before(end); time.Sleep(5 * time.Minute) {
		d.check(shop, calls)
	}
	leader, _ := leaderOf(d.t, d.nodes)
	leader.stop()
	leader.mustStart()
	d.check(shop, calls)
}

// check lets the shop write, read, and call payments with a recent certificate.
func (d *deployment) check(shop *client.Client, calls *mesh.Transport) {
	ctx, cancel := context.WithTimeout(d.t.Context(), testTimeout)
	defer cancel()
	d.rounds++
	id := fmt.Sprint("s", d.rounds)
	registration, err := shop.Register(ctx, registry.Instance{Service: "shop", ID: id, Address: "127.0.4.1", Port: 80})
	d.must("register the shop", err)
	found, err := shop.DiscoverWith(ctx, "shop", client.Linearizable())
	if err == nil && (len(found) != 1 || found[0].ID != id) {
		err = fmt.Errorf("found %v, want only %s", found, id)
	}
	d.must("discover the shop", errors.Join(err, registration.Close(ctx)))

	request, err := nethttp.NewRequestWithContext(ctx, nethttp.MethodGet, "http://payments/", nil)
	d.must("create a request", err)
	response, err := calls.RoundTrip(request)
	d.must("call payments", err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && string(body) != "paid by shop" {
		err = fmt.Errorf("got %q, want that payments knows the shop's identity", body)
	}
	d.must("call payments", err)

	// A period is longer than this age, so the running client must have renewed its certificate.
	const maxAge = 11 * time.Minute
	left := time.Until(mtls.IdentityOf(shop).State().Certificate.ExpiresAt())
	if left < auth.DefaultServiceValidity-maxAge {
		d.must("renew the shop's certificate", fmt.Errorf("it has %s left, want a recent one", left))
	}
	for _, n := range d.nodes {
		testutil.Eventually(d.t, testTimeout, n.Ready)
		certificate, err := n.tls.HealthCheckCertificate()
		if err == nil && time.Now().After(certificate.ExpiresAt()) {
			err = errors.New("it has expired")
		}
		d.must("get the certificate for health checks", err)
	}
}

// newClient starts the SDK of a service with its token and with the files of its previous run.
func (d *deployment) newClient(service string, host *simnet.Transport) (_ *client.Client, stop func()) {
	dir := filepath.Join(d.dir, service)
	d.must("create a directory", os.MkdirAll(dir, 0o700))
	transport := d.apiTransport(host)
	c, err := client.New(client.Config{
		Addrs: d.urls(), Token: d.tokens[service], Transport: transport,
		Identity: service, IdentityDir: dir, CacheFile: filepath.Join(dir, "cache"),
		Logger: slog.New(slog.NewTextHandler(d.log, nil)),
	})
	d.must("start the client of "+service, err)
	return c, func() {
		if err := c.Close(); err != nil {
			d.t.Errorf("close the client of %s: %v", service, err)
		}
		transport.CloseIdleConnections()
	}
}

// apiTransport verifies the certificates of the nodes with ca.crt.
func (d *deployment) apiTransport(host *simnet.Transport) *nethttp.Transport {
	pool, err := auth.OpenCAPool(filepath.Join(d.pki, auth.CAFile))
	d.must("read the CA", err)
	config := &tls.Config{RootCAs: pool.Get(), ServerName: "localhost"}
	return &nethttp.Transport{DialContext: dialFrom(host), TLSClientConfig: config}
}

func dialFrom(host *simnet.Transport) func(context.Context, string, string) (net.Conn, error) {
	return func(ctx context.Context, _, address string) (net.Conn, error) { return host.Dial(ctx, address) }
}

func (d *deployment) urls() (urls []string) {
	for _, n := range d.nodes {
		urls = append(urls, "https://"+n.conf.HTTPAddr)
	}
	return urls
}

func (d *deployment) must(action string, err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatalf("%s: %s: %v", time.Now().UTC().Format(time.DateTime), action, err)
	}
}
