package server

import (
	"strings"
	"testing"
)

func TestCheckAddresses(t *testing.T) {
	t.Parallel()
	const http, peer, gossip = "10.0.0.1:7300", "10.0.0.1:7301", "10.0.0.1:7302"
	for name, test := range map[string]struct {
		c    Config
		want string // part of the error or of a warning; empty for none
	}{
		"one machine": {Config{
			HTTPAddr: "127.0.0.1:7300", PeerAddr: "127.0.0.1:7301", GossipAddr: "127.0.0.1:7302",
			Join: []string{"127.0.0.1:7302", "localhost:7312"},
		}, ""},
		"several machines": {
			Config{HTTPAddr: http, PeerAddr: peer, GossipAddr: gossip, Join: []string{"10.0.0.2:7302"}}, "",
		},
		"defaults": {Config{
			HTTPAddr: "127.0.0.1:7300", PeerAddr: "127.0.0.1:7301", GossipAddr: "127.0.0.1:7302",
			Join: []string{"10.0.0.2:7302"},
		}, "error: PeerAddr 127.0.0.1:7301"},
		"no peer address": {
			Config{HTTPAddr: http, PeerAddr: "127.0.0.1:7301", GossipAddr: gossip}, "set PeerAddr",
		},
		"no gossip address": {
			Config{HTTPAddr: http, PeerAddr: peer, GossipAddr: "127.0.0.1:7302"}, "set GossipAddr",
		},
		"own name is loopback": {
			Config{HTTPAddr: http, PeerAddr: "localhost:7301", GossipAddr: gossip}, "set PeerAddr",
		},
		"advertised loopback": {Config{
			HTTPAddr: http, PeerAddr: "0.0.0.0:7301", AdvertisePeer: "127.0.0.1:7301", GossipAddr: gossip,
		}, "set AdvertisePeer"},
		"advertised localhost": {Config{
			HTTPAddr: http, PeerAddr: peer, AdvertisePeer: "localhost:7301", GossipAddr: gossip,
		}, "set AdvertisePeer"},
		"advertised name of gossip": {Config{
			HTTPAddr: http, PeerAddr: peer, GossipAddr: "0.0.0.0:7302", AdvertiseGossip: "localhost:7302",
		}, "set AdvertiseGossip"},
		"behind a proxy": {Config{
			HTTPAddr: "127.0.0.1:7300", PeerAddr: "127.0.0.1:7301", GossipAddr: "127.0.0.1:7302",
			AdvertiseHTTP: http, AdvertisePeer: "n1.example:7301", AdvertiseGossip: gossip,
		}, ""},
		"local API": {Config{HTTPAddr: "127.0.0.1:7300", PeerAddr: peer, GossipAddr: gossip}, "warning: HTTPAddr"},
		"join the API": {Config{
			HTTPAddr: http, PeerAddr: peer, GossipAddr: gossip, Join: []string{"10.0.0.2:7300"},
		}, "warning: Join 10.0.0.2:7300 uses the HTTPAddr port"},
		"join the peer port": {Config{
			HTTPAddr: http, PeerAddr: peer, GossipAddr: gossip, Join: []string{"10.0.0.2:7301"},
		}, "port 7302"},
	} {
		warnings, err := test.c.CheckAddresses()
		got := ""
		if err != nil {
			got = "error: " + err.Error()
		}
		for _, w := range warnings {
			got += "warning: " + w
		}
		if (test.want == "" && got != "") || !strings.Contains(got, test.want) {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}
