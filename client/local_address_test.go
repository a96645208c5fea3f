package client

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
)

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
