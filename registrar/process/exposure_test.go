package process

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/musterhq/muster/internal/sockets"
)

func TestExposedAddresses(t *testing.T) {
	const wildcard, wildcard6, forwarder, other = "0.0.0.0:80", "[::]:80", "192.0.2.1:80", "192.0.2.2:80"
	at := func(addresses []string) (list []sockets.Socket) {
		for _, address := range addresses {
			list = append(list, sockets.Socket{Network: "tcp", Local: netip.MustParseAddrPort(address)})
		}
		return list
	}
	type list = []string
	for name, test := range map[string]struct {
		isChild              bool
		onNetwork, own, want list
	}{
		"only the forwarder":          {true, list{forwarder}, list{forwarder}, nil},
		"a wildcard of unknown owner": {true, list{wildcard}, nil, list{wildcard}},
		"the child on one address":    {true, list{forwarder, other}, list{forwarder, other}, list{other}},
		"another program":             {true, list{other}, nil, nil},
		"any program without a child": {false, list{forwarder, other}, list{forwarder}, list{other}},
		"workers with SO_REUSEPORT":   {true, list{wildcard6, wildcard, wildcard6}, nil, list{wildcard, wildcard6}},
	} {
		check := ExposureCheck{Forwarder: netip.MustParseAddrPort(forwarder), IsChild: test.isChild}
		if got := check.exposedAddresses(at(test.onNetwork), at(test.own)); !slices.Equal(got, test.want) {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}
