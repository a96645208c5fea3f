package probe

import (
	"testing"

	"github.com/musterhq/muster/registry"
)

func TestIdleConnectionsAreLimited(t *testing.T) {
	p := New(Config{})
	defer p.Close()
	for kind, transport := range p.transports {
		if n := transport.MaxIdleConns; n <= 0 || n > 4096 { // 0 means no limit.
			t.Errorf("the limit for %+v is %d; want 1 to 4096", kind, n)
		}
	}
}

func TestHostHeaderOmitsTheDefaultPort(t *testing.T) {
	for _, c := range []struct {
		address string
		port    int
		tls     bool
		want    string
	}{
		{"web.example", 80, false, "web.example"},
		{"web.example", 443, true, "web.example"},
		{"web.example", 443, false, "web.example:443"},
		{"web.example", 8080, false, "web.example:8080"},
		{"2001:db8::80", 80, false, "[2001:db8::80]"},
	} {
		to := Target{Address: c.address, Port: c.port, Check: registry.Check{TLS: c.tls}}
		if host := to.host(); host != c.want {
			t.Errorf("%s, want %s", host, c.want)
		}
	}
}
