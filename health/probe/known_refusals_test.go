package probe_test

import (
	"net/netip"
	"testing"

	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/registry"
)

func TestRefusalNeedsNoNetwork(t *testing.T) {
	body := registry.Check{Type: registry.CheckHTTP, ExpectBody: "ok"}
	local := probe.Guard{Loopback: true}
	allowsOne := probe.Guard{Allow: []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}}
	deniesOne := probe.Guard{Loopback: true, Deny: allowsOne.Allow}
	for name, c := range map[string]struct {
		guard   probe.Guard
		target  probe.Target
		refused bool
	}{
		"allowed address":             {local, probe.Target{Address: "127.0.0.1"}, false},
		"loopback":                    {probe.Guard{}, probe.Target{Address: "127.0.0.1"}, true},
		"localhost":                   {probe.Guard{}, probe.Target{Address: "localhost"}, true},
		"part of localhost":           {allowsOne, probe.Target{Address: "localhost", Check: body}, false},
		"denied":                      {deniesOne, probe.Target{Address: "127.0.0.1"}, true},
		"name":                        {probe.Guard{}, probe.Target{Address: "web.invalid"}, false},
		"body":                        {local, probe.Target{Address: "127.0.0.1", Check: body}, true},
		"body in an allowed network":  {allowsOne, probe.Target{Address: "127.0.0.1", Check: body}, false},
		"body of a name":              {local, probe.Target{Address: "web.invalid", Check: body}, true},
		"body of a name that may fit": {allowsOne, probe.Target{Address: "web.invalid", Check: body}, false},
		"identity without a CA":       {local, probe.Target{Address: "127.0.0.1", Identity: "web"}, true},
	} {
		p := probe.New(probe.Config{Guard: c.guard})
		if err := p.Refusal(c.target); (err != nil) != c.refused {
			t.Errorf("%s: got %v, want refused = %t", name, err, c.refused)
		}
		p.Close()
	}
}
