package cluster

import (
	"slices"
	"testing"

	"github.com/musterhq/muster/cluster/peer"
)

func TestAddressesIncludeTheDNSPort(t *testing.T) {
	for listen, want := range map[string]string{
		"10.0.0.2:53": "10.0.0.2:53",
		"0.0.0.0:53":  "n1:53",
		"[::]:53":     "n1:53",
	} {
		got := addressesOf(peer.Info{PeerAddr: "n1:7301", DNSAddr: listen})
		if !slices.Contains(got, want) {
			t.Errorf("DNS at %s: %q lacks %s", listen, got, want)
		}
	}
}
