package api

import (
	"crypto/tls"
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/testutil"
)

// serveTLS serves with the certificate in a folder, and counts the requests.
func serveTLS(t *testing.T, dir string) (url string, requests *atomic.Int64) {
	t.Helper()
	pair, err := auth.OpenKeyPair(dir)
	if err != nil {
		t.Fatal(err)
	}
	requests = new(atomic.Int64)
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		requests.Add(1)
		w.Header().Set(HeaderCluster, "A")
	}))
	s.TLS, s.Config.ErrorLog = &tls.Config{Certificates: []tls.Certificate{*pair.Get()}}, log.New(io.Discard, "", 0)
	s.StartTLS()
	t.Cleanup(s.Close)
	return s.URL, requests
}

func TestDiscoveredAddressesAreVerifiedByIdentity(t *testing.T) {
	pki := testutil.NewPKI(t)
	elsewhere := testutil.Issue(t, pki, "", auth.Holder{Role: auth.RoleNode, Name: "n4", Hosts: []string{"muster.internal"}})
	newClient := func(address string) *Client {
		c, err := NewWith(Options{Addresses: []string{address}, Credentials: Credentials{Token: "secret", CAFile: pki + "/ca.crt"}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(c.Close)
		return c
	}
	ask := func(c *Client, address string) error {
		node, _ := ParseAddress(address)
		_, err := send[Self](t.Context(), c, node, GetSelf("").request)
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
		"another cluster":   testutil.Issue(t, pki, "staging", auth.Holder{Role: auth.RoleNode, Name: "s1"}),
		"another authority": testutil.NewPKI(t) + "/n1",
		"an operator":       pki + "/operator",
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
	if err == nil || !strings.Contains(err.Error(), "http://muster.internal:7300 without encryption") {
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
	cutOff, other := serve(t, failing(CodeUnauthorized, "")), serve(t, failing(CodeUnauthorized, ""))
	if _, err := Retry(t.Context(), client(t, cutOff.url, serve(t, answering).url), GetSelf("")); err != nil {
		t.Errorf("got %v, want the answer of the second node", err)
	}
	if _, err := Retry(t.Context(), client(t, cutOff.url, other.url), GetSelf("")); !errors.Is(err, ErrUnauthorized) || other.asked.Load() != 1 {
		t.Errorf("got %v after %d requests to the second node, want ErrUnauthorized after one", err, other.asked.Load())
	}
}
