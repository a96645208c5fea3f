//go:build !race

package dashboard

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/server"
)

// secureNode is a secure cluster of one node with the services fares and payments.
type secureNode struct {
	t        *testing.T
	url      string
	tlsDir   string
	operator string // the URL of a proxy that sends an operator's certificate
}

func startSecureNode(t *testing.T) *secureNode {
	t.Helper()
	dir := t.TempDir()
	err := auth.Init(dir, "", auth.Subject{Role: auth.RoleNode, Name: "n1"},
		auth.Subject{Role: auth.RoleOperator, Name: "ana"})
	if err != nil {
		t.Fatal(err)
	}
	trustCA(t, filepath.Join(dir, auth.CAFile))
	s, err := server.Start(t.Context(), server.Config{
		ID: "n1", DataDir: t.TempDir(), TLSDir: filepath.Join(dir, "n1"), Version: "test",
		HTTPAddr: "127.0.0.1:0", PeerAddr: testutil.FreeAddress(t), GossipAddr: testutil.FreeAddress(t),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
	testutil.Eventually(t, timeout, s.Ready)
	n := &secureNode{t: t, url: "https://" + s.HTTPAddr(), tlsDir: dir}
	certificate, err := auth.OpenKeyPair(filepath.Join(dir, "ana"))
	if err != nil {
		t.Fatal(err)
	}
	n.operator, _ = n.proxy(*certificate.Get())
	register(t, n.operator, slices.Concat(instances("fares", 2), instances("payments", 2))...)
	return n
}

// proxy serves the node over plain HTTP. It counts the requests that the node refuses.
func (n *secureNode) proxy(certificates ...tls.Certificate) (address string, refusals *atomic.Int32) {
	n.t.Helper()
	caPool, err := auth.OpenCAPool(filepath.Join(n.tlsDir, auth.CAFile))
	if err != nil {
		n.t.Fatal(err)
	}
	refusals = new(atomic.Int32)
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "https", Host: strings.TrimPrefix(n.url, "https://")})
	proxy.Transport = &http.Transport{TLSClientConfig: &tls.Config{RootCAs: caPool.Get(), Certificates: certificates}}
	proxy.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	proxy.ModifyResponse = func(r *http.Response) error {
		if r.StatusCode == http.StatusUnauthorized || r.StatusCode == http.StatusForbidden {
			refusals.Add(1)
		}
		return nil
	}
	s := httptest.NewServer(proxy)
	n.t.Cleanup(func() {
		_ = s.Config.Close() // ends the watch
		s.Close()
	})
	return s.URL, refusals
}

func (n *secureNode) createToken(name string, permissions auth.Permissions) api.CreatedToken {
	n.t.Helper()
	client, err := apiclient.NewWith(apiclient.Options{
		Addresses: []string{n.url}, Credentials: apiclient.Credentials{TLSDir: filepath.Join(n.tlsDir, "ana")},
	})
	if err != nil {
		n.t.Fatal(err)
	}
	defer client.Close()
	request := api.CreateTokenRequest{Name: name, Permissions: permissions}
	created, err := apiclient.Retry(n.t.Context(), client, apiclient.CreateToken(request))
	if err != nil {
		n.t.Fatal(err)
	}
	return created.Body
}

func (b *browser) signIn(secret string) {
	b.t.Helper()
	b.await("#token", "")
	b.press(secret + kb.Enter)
}

// expectNowhere fails the test if the document, its URL or a request's URL contains a string.
func (b *browser) expectNowhere(text string) {
	b.t.Helper()
	const all = `[document.documentElement.outerHTML, location.href, ...performance.getEntries().map(e => ` +
		`e.name)].join()`
	if strings.Contains(eval[string](b, all), text) {
		b.t.Errorf("the page has %q, want it nowhere", text)
	}
}

func (b *browser) expectNoStoredToken() {
	b.t.Helper()
	if stored := eval[string](b, "Object.values({...sessionStorage, ...localStorage}).join('')"); stored != "" {
		b.t.Errorf("the browser has stored %q, want nothing", stored)
	}
}

func TestSignInAndOut(t *testing.T) {
	b := newBrowser(t)
	node := startSecureNode(t)
	token := node.createToken("shop", auth.Permissions{Write: auth.Patterns{"*"}, Metrics: true})
	b.open(node.url + "/ui/#/services/payments")
	b.await("h1", "^Sign in")
	b.inspect("sign-in")
	b.signIn("two words")
	b.await("[role=alert]", "^Enter only the token")
	b.signIn("muster_wrong")
	b.await("[role=alert]", "^Unauthorized: token is invalid")
	b.inspect("sign-in-error")
	b.expectNoStoredToken()

	b.signIn(token.Secret)
	b.await("h1", "^payments is working, all 2 instances available$")
	b.await("#user", "^Signed in as shop$")
	b.await("#curl code", `^echo "Authorization: Bearer \$.* curl -H @- '?https://`)
	b.click(".switch")
	b.press(kb.Enter)
	b.openEvent("entered maintenance")
	b.openEvent("started on 2 machines")
	b.await(".feed", `By token shop \(`+token.ID+`\) from 127\.0\.0\.1, a browser .* By operator ana`)
	b.inspect("signed-in")
	b.expectNowhere(token.Secret)

	b.open(node.url + "/ui/?again#/cluster") // The tab keeps the token.
	b.await(".feed", "became the leader")
	b.awaitLoad(func() { b.click("#sign-out") })
	b.await("#failure", "^$")
	b.expectNoStoredToken()
	b.expectNowhere("became the leader")
}

func TestRevokedTokenReturnsToTheForm(t *testing.T) {
	b := newBrowser(t)
	node := startSecureNode(t)
	token := node.createToken("shop", auth.Permissions{Read: auth.Patterns{"*"}})
	b.open(node.url)
	b.signIn(token.Secret)
	b.await(".services", "fares.*payments")
	b.awaitLoad(func() { send(t, http.MethodDelete, node.operator+"/v1/tokens/"+token.ID, "") })
	b.await("[role=alert]", `^You were signed out\. Unauthorized: token is invalid or has been revoked`)
	b.expectNoStoredToken()
	b.expectNowhere("payments")

	b.signIn(node.createToken("monitor", auth.Permissions{Metrics: true}).Secret)
	b.await("main", `^No services are visible to you\. Your token has no read access to any service\.$`)
}

func TestTokenWithFewPermissionsCausesNoRefusals(t *testing.T) {
	b := newBrowser(t)
	node := startSecureNode(t)
	proxy, refusals := node.proxy()
	b.open(proxy)
	b.signIn(node.createToken("team-with-a-long-name-for-fares", auth.Permissions{Read: auth.Patterns{"fare*"}}).Secret)
	b.await("main", `^fares is working\. .* Your token has read access only to fare\*\.`)
	b.inspect("limited-services")
	b.show("services/payments")
	b.await("main", `^You do not have permission to view payments\..*needs the read permission for service payments`)
	b.show("calls")
	b.await("main", "^No calls .* Your token has read access only to fare")
	b.show("cluster")
	b.await(".rail", "requires a token created with --metrics")
	b.await(".questions", "Only operators can view certificates")
	b.inspect("limited-cluster")
	b.show("services/fares")
	b.await(".switch:disabled", "")
	b.await(".relations", "No clients are watching this service")
	if got := refusals.Load(); got != 1 {
		t.Errorf("the node refused %d requests, want only the first one for /v1/me", got)
	}
}

func TestNoFormWithCertificateOrPlainHTTP(t *testing.T) {
	b := newBrowser(t)
	node := startSecureNode(t)
	b.open(node.operator)
	b.await("header", `Live from n1 Signed in as ana \?$`)
	b.show("cluster")
	b.await(".questions", `Yes\. The CA certificate on n1 expires first, in \d+ d\.$`)
	b.await(".nodes", `Certificate expires \w+ \d+, \d{4} CA expires \w+ \d+, \d{4}$`)
	b.inspect("secure-cluster")

	proxy, _ := node.proxy()
	b.open(strings.Replace(proxy, "127.0.0.1", "remote.test", 1))
	b.await("main:not(:has(input))", `^Signing in requires HTTPS\.`)
	b.inspect("sign-in-plain-http")
}

// awaitLoad runs a function that makes the page load again, and waits for the new page. A script that waits for a frame
// would fail during the load.
func (b *browser) awaitLoad(cause func()) {
	b.t.Helper()
	eval[bool](b, "window.old = true")
	cause()
	testutil.Eventually(b.t, timeout, func() error {
		_, err := chromedp.Run(b.ctx,
			chromedp.Evaluate[bool]("if (window.old) throw new Error('the page has not loaded again'); true"))
		return err
	})
}
