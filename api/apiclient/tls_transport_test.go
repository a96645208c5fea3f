package apiclient

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/testutil"
)

// serveTLS serves with the certificate in a directory, and counts the requests.
func serveTLS(t *testing.T, dir string) (url string, requests *atomic.Int64) {
	t.Helper()
	pair, err := auth.OpenKeyPair(dir)
	if err != nil {
		t.Fatal(err)
	}
	requests = new(atomic.Int64)
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		requests.Add(1)
		w.Header().Set(api.HeaderCluster, "A")
	}))
	s.TLS, s.Config.ErrorLog = &tls.Config{Certificates: []tls.Certificate{*pair.Get()}}, log.New(io.Discard, "", 0)
	s.StartTLS()
	t.Cleanup(s.Close)
	return s.URL, requests
}

func TestDiscoveredAddressesAreVerifiedByIdentity(t *testing.T) {
	pki := testutil.NewPKI(t)
	elsewhere := testutil.Issue(t, pki, "",
		auth.Subject{Role: auth.RoleNode, Name: "n4", Hosts: []string{"muster.internal"}})
	newClient := func(address string) *Client {
		c, err := NewWith(Options{
			Addresses: []string{address}, Credentials: Credentials{Token: "secret", CAFile: pki + "/ca.crt"},
			ShortLived: true, // so that a failed handshake starts no backoff
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(c.Close)
		return c
	}
	ask := func(c *Client, address string) error {
		node, _ := ParseAddress(address)
		_, err := send(t.Context(), c, node, untyped(GetSelf("")))
		return err
	}
	configured, _ := serveTLS(t, pki+"/n1")
	sibling, _ := serveTLS(t, elsewhere)
	c := newClient(configured)
	if ask(c, sibling) == nil {
		t.Error("a discovered address was accepted before the name of the cluster was known")
	}
	if err := errors.Join(ask(c, configured), ask(c, sibling)); err != nil {
		t.Errorf("a node of the cluster whose certificate lacks its address: %v", err)
	}
	for name, dir := range map[string]string{
		"another cluster": testutil.Issue(t, pki, "staging", auth.Subject{Role: auth.RoleNode, Name: "s1"}),
		"another CA":      testutil.NewPKI(t) + "/n1",
		"an operator":     pki + "/operator",
	} {
		if url, requests := serveTLS(t, dir); ask(c, url) == nil || requests.Load() > 0 {
			t.Errorf("the token was sent to a server with the certificate of %s", name)
		}
	}
	if _, ok := errors.AsType[*TLSError](ask(newClient(sibling), sibling)); !ok {
		t.Error("a configured address was accepted although the certificate lacks it")
	}
}

func TestTokenStaysOnThisMachineWithoutTLS(t *testing.T) {
	credentials := Credentials{Token: "secret"}
	_, err := NewWith(Options{Addresses: []string{"127.0.0.1:7300", "muster.internal:7300"}, Credentials: credentials})
	if err == nil || !strings.Contains(err.Error(), "http://muster.internal:7300 in plaintext") {
		t.Errorf("got %v, want a refusal of the second address", err)
	}
	c := clientWith(t, Options{Addresses: []string{"localhost:7300"}, Credentials: credentials})
	c.endpoints.setDiscovered([]string{"http://10.0.0.2:7300", "http://[::1]:7310"})
	var hosts []string
	for _, n := range c.endpoints.all() {
		hosts = append(hosts, n.url.Host)
	}
	if !slices.Equal(hosts, []string{"localhost:7300", "[::1]:7310"}) {
		t.Errorf("the client would ask %q, want only loopback addresses", hosts)
	}
}

// A node that is cut off does not know a new token.
func TestRefusedTokenIsTriedOnceAtEachNode(t *testing.T) {
	cutOff, other := serve(t, failing(api.CodeUnauthorized, "")), serve(t, failing(api.CodeUnauthorized, ""))
	if _, err := Retry(t.Context(), client(t, cutOff.url, serve(t, respondOK).url), GetSelf("")); err != nil {
		t.Errorf("got %v, want the response of the second node", err)
	}
	_, err := Retry(t.Context(), client(t, cutOff.url, other.url), GetSelf(""))
	if !errors.Is(err, api.ErrUnauthorized) || other.asked.Load() != 1 {
		t.Errorf("got %v after %d requests to the second node, want ErrUnauthorized after one", err, other.asked.Load())
	}
}

func TestErrorsNameTheProxy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		forbidding := func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) }
		for name, test := range map[string]struct {
			proxy, node string
			named       bool
		}{
			"down":              {unreachable(t), "http://n1:7300", true},
			"unresponsive":      {serve(t, unresponsive).url, "http://n1:7300", true},
			"forbidden":         {serve(t, forbidding).url, "http://n1:7300", true},
			"forbidden tunnel":  {serve(t, forbidding).url, "https://n1:7300", true},
			"error of the node": {serve(t, failing(api.CodeNoLeader, api.NotApplied)).url, "http://n1:7300", false},
		} {
			proxy := &url.URL{
				Scheme: "http", Host: strings.TrimPrefix(test.proxy, "http://"), User: url.UserPassword("u", "secret"),
			}
			c := client(t, test.node)
			c.base.Proxy = http.ProxyURL(proxy)
			_, err := Do(t.Context(), c, ListServices(Query{}))
			if err == nil || strings.Contains(err.Error(), "proxy "+proxy.Host) != test.named ||
				strings.Contains(err.Error(), "secret") {
				t.Errorf("%s: got %v, want an error without the password that names the proxy: %t", name,
					err, test.named)
			}
		}
	})
}

func TestEveryRefusedCertificateHasAdvice(t *testing.T) {
	for want, cause := range map[string]error{
		"renew": x509.CertificateInvalidError{Reason: x509.Expired}, "check the node's": errors.New("role"),
	} {
		got, ok := errors.AsType[*TLSError](explainTLS(&tls.CertificateVerificationError{Err: cause}))
		if !ok || !strings.Contains(got.Advice, want) {
			t.Errorf("%v: got %v, want advice with %q", cause, got, want)
		}
	}
}
