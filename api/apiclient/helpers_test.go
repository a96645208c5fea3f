package apiclient

import (
	"encoding/json"
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/testutil/memnet"
)

var network memnet.Network

// testNode is a server with a fixed behaviour that counts its requests.
type testNode struct {
	url   string
	asked atomic.Int32
}

func serve(t *testing.T, handle http.HandlerFunc) *testNode {
	t.Helper()
	n := &testNode{}
	server := network.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		n.asked.Add(1)
		handle(w, r)
	}))
	t.Cleanup(server.Close)
	n.url = server.URL
	return n
}

func respondOK(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set(api.HeaderIndex, "7")
	fmt.Fprint(w, `{"index": 7}`)
}

// failing returns a handler that responds with a problem.
func failing(code api.Code, outcome api.Outcome) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		p := api.NewProblem(code, "said so")
		p.Outcome = outcome
		w.WriteHeader(p.Status)
		_ = json.NewEncoder(w).Encode(p)
	}
}

// hangingUp closes the connection without a response.
func hangingUp(w http.ResponseWriter, _ *http.Request) {
	conn, _, err := http.NewResponseController(w).Hijack()
	if err == nil {
		_ = conn.Close()
	}
}

// cuttingOff sends an incomplete document.
func cuttingOff(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Length", "100")
	fmt.Fprint(w, `{"index":`)
}

func unresponsive(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }

func strange(w http.ResponseWriter, _ *http.Request) {
	http.Error(w, "bad gateway", http.StatusBadGateway)
}

func redirecting(w http.ResponseWriter, r *http.Request) {
	http.Redirect(w, r, "/elsewhere", http.StatusMovedPermanently)
}

// unreachable returns an address where no server listens.
func unreachable(t *testing.T) string {
	t.Helper()
	listener := network.Listen()
	defer listener.Close()
	return "http://" + listener.Addr().String()
}

func client(t *testing.T, addresses ...string) *Client {
	t.Helper()
	return clientWith(t, Options{Addresses: addresses})
}

func clientWith(t *testing.T, o Options) *Client {
	t.Helper()
	c, err := NewWith(o)
	if err != nil {
		t.Fatal(err)
	}
	c.base.DialContext = network.DialContext
	t.Cleanup(c.Close)
	return c
}
