package process

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/musterhq/muster/internal/client/sockets"
)

func TestExposedAddresses(t *testing.T) {
	const wildcard, wildcard6, loopback, other = "0.0.0.0:80", "[::]:80", "127.0.0.1:80", "192.0.2.2:80"
	at := func(addresses []string) (list []sockets.Socket) {
		for _, address := range addresses {
			list = append(list, sockets.Socket{Network: "tcp", Local: netip.MustParseAddrPort(address)})
		}
		return list
	}
	type list = []string
	for name, test := range map[string]struct{ listening, own, want list }{
		"only loopback":               {list{loopback}, list{loopback}, nil},
		"a wildcard of unknown owner": {list{wildcard}, nil, list{wildcard}},
		"the child on one address":    {list{loopback, other}, list{loopback, other}, list{other}},
		"another program":             {list{loopback, other}, list{loopback}, nil},
		"the child is not visible":    {list{loopback, other}, nil, list{other}},
		"workers with SO_REUSEPORT":   {list{wildcard6, wildcard, wildcard6}, nil, list{wildcard, wildcard6}},
	} {
		check := ExposureCheck{Application: netip.MustParseAddrPort(loopback)}
		if got := check.exposedAddresses(at(test.listening), at(test.own)); !slices.Equal(got, test.want) {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}
