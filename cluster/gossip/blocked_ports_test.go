package gossip

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/testutil/clustertest"
)

func TestBlockedUDPIsLoggedOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		logs := &clustertest.Logs{}
		g, _ := New(Config{}, peer.Info{RaftID: "self"}, nil, logs.Logger())
		log := gossipLogger(g)
		g.known["01AAA"] = knownNode{Info: peer.Info{RaftID: "01AAA", Name: "n2", GossipAddr: "10.0.0.2:7302"}}
		g.known["01BBB"] = knownNode{Info: peer.Info{RaftID: "01BBB", Name: "n3", GossipAddr: "10.0.0.3:7302"}}
		probe := func(rounds int, blocked bool) {
			for range rounds {
				time.Sleep(time.Second)
				if !blocked {
					g.udp.NotifyPingComplete(&memberlist.Node{Name: "01AAA"}, time.Millisecond, nil)
					g.udp.NotifyPingComplete(&memberlist.Node{Name: "01BBB"}, time.Millisecond, nil)
					continue
				}
				log.Print("[WARN] memberlist: Was able to connect to 01AAA over TCP but UDP probes failed, network may be misconfigured")
				log.Print("[ERR] memberlist: Failed to send UDP ping: write udp 10.0.0.1:7302->10.0.0.3:7302: " +
					"sendto: operation not permitted")
			}
		}
		probe(3, true)
		probe(60, false)
		if lines := logs.Lines("gossip reaches"); len(lines) != 0 {
			t.Errorf("a few lost packets are logged: %q", lines)
		}
		probe(60, true)
		probe(60, false)
		lines := logs.Lines("gossip reaches")
		if len(lines) != 2 || !strings.Contains(lines[0], `nodes="n2 (10.0.0.2:7302), n3 (10.0.0.3:7302)"`) ||
			!strings.Contains(lines[1], "over UDP again") {
			t.Errorf("got %q, want one line that names n2 and n3, and one for the end", lines)
		}
	})
}
