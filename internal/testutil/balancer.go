package testutil

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"testing"
)

// StartBalancer starts a reverse proxy that sends each request to the next of the nodes, which are given by their base
// URLs. It returns its own base URL, which has a path prefix. Like nginx, it replaces the header Host.
func StartBalancer(t testing.TB, nodes ...string) string {
	t.Helper()
	const prefix = "/tools/muster"
	var requests atomic.Int64
	server := httptest.NewServer(http.StripPrefix(prefix, &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			node, err := url.Parse(nodes[int(requests.Add(1))%len(nodes)])
			if err != nil {
				t.Error(err)
				return
			}
			r.SetURL(node)
			r.Out.Header.Del("Sec-Fetch-Site") // Over plain HTTP, browsers send it only to loopback addresses.
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) },
	}))
	t.Cleanup(func() {
		_ = server.Config.Close() // ends the watches
		server.Close()
	})
	return server.URL + prefix
}
