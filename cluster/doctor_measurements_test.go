package cluster

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
)

// firewall drops the UDP packets that a node sends.
type firewall struct {
	memberlist.Transport
	closed *atomic.Bool
}

func (f firewall) WriteTo(b []byte, address string) (time.Time, error) {
	if f.closed.Load() {
		return time.Now(), nil
	}
	return f.Transport.WriteTo(b, address)
}

func TestBlockedUDPIsLoggedOnce(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		var closed atomic.Bool
		n1, n4 := c.nodes[0], c.add("n4")
		n4.wrapGossip = func(t memberlist.Transport) memberlist.Transport { return firewall{t, &closed} }
		n4.start().waitForCluster()
		c.nodes[1].stop()
		time.Sleep(3 * udpInterval)
		if lines := n1.logs.Lines("reachable over TCP but not UDP"); len(lines) != 0 {
			t.Fatalf("a stopped node is taken for a firewall: %q", lines)
		}

		closed.Store(true)
		time.Sleep(5 * udpInterval)
		if link := n1.Diagnose(t.Context()).Links[2]; link.GossipUDPError == "" ||
			link.GossipTCPError+link.PeerError != "" {
			t.Errorf("the link is %+v, want an error only for UDP", link)
		}
		closed.Store(false)
		n1.logs.WaitFor(t, "UDP gossip connectivity restored")
		if lines := n1.logs.Lines("reachable over TCP but not UDP"); len(lines) != 1 ||
			!strings.Contains(lines[0], "n4 ("+n4.GossipAddr()) {
			t.Errorf("got %q, want one line that names n4", lines)
		}
	})
}

func TestDiagnosisTellsAFirewallFromAStoppedNode(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		w.Firewall(c.nodes[1].host)
		c.nodes[2].stop()
		links := c.nodes[0].Diagnose(t.Context()).Links
		for _, link := range links {
			if link.PeerError == "" || link.Alive != (link.ID == "n2") {
				t.Errorf("the link is %+v, want an error, and that only n2 is alive", link)
			}
		}
	})
}
