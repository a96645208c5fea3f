package allowedhost

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestCheck(t *testing.T) {
	own := []string{"own.example"}
	for _, test := range []struct {
		url, local string
		allowed    []string
		passes     bool
	}{
		{"http://page.example:7300", "127.0.0.1", nil, false},
		{"http://page.example.", "::1", nil, false},
		{"http://127.0.0.1.page.example", "127.0.0.2", nil, false},
		{"http://sub.own.example", "127.0.0.1", own, false},
		{"http://page.example", "10.0.0.1", own, false},
		{"http://page.example", "10.0.0.1", nil, true},
		{"https://page.example", "127.0.0.1", own, true},
		{"http://OWN.example.:80", "127.0.0.1", own, true},
		{"http://localhost.:7300", "127.0.0.1", nil, true},
		{"http://muster1", "127.0.0.1", nil, true},
		{"http://10.0.0.1:7300", "127.0.0.1", nil, true},
		{"http://[::ffff:127.0.0.1]", "127.0.0.1", nil, true},
	} {
		ctx := context.WithValue(t.Context(), http.LocalAddrContextKey, &net.TCPAddr{IP: net.ParseIP(test.local)})
		if err := Check(httptest.NewRequestWithContext(ctx, http.MethodGet, test.url, nil),
			test.allowed); (err == nil) != test.passes {
			t.Errorf("%+v: got %v", test, err)
		}
	}
}
