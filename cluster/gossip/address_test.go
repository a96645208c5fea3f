package gossip

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/musterhq/muster/internal/testutil"
)

// reopenedTransport advertises the address that it is given, and can be used again after a shutdown.
type reopenedTransport struct{ memberlist.Transport }

func (reopenedTransport) FinalAdvertiseAddr(ip string, port int) (net.IP, int, error) {
	return net.ParseIP(ip), port, nil
}

func (reopenedTransport) Shutdown() error { return nil }

func TestGossipFollowsTheAdvertisedName(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(1)
		var resolved atomic.Pointer[netip.AddrPort]
		n := c.add("n2", func(c *Config) {
			c.AdvertiseGossip, c.BootstrapExpect, c.BootstrapDelay = "n2.example:7302", 1, time.Second
			c.resolve = func(context.Context, string) ([]netip.AddrPort, error) {
				if address := resolved.Load(); address != nil {
					return []netip.AddrPort{*address}, nil
				}
				return nil, &net.DNSError{Err: "no such host"}
			}
		})
		n.wrapGossip = func(t memberlist.Transport) memberlist.Transport { return reopenedTransport{t} }
		n.start().logs.waitFor(t, "the name in --advertise-gossip can't be resolved")
		time.Sleep(10 * time.Second)
		if id := n.ClusterID(); id != "" {
			t.Fatalf("the node has formed cluster %s before it could see another", id)
		}
		for _, address := range []string{"127.0.9.9:7302", n.host + ":7302"} { // The first is that of the last container.
			resolved.Store(new(netip.MustParseAddrPort(address)))
			testutil.Eventually(t, testTimeout, func() error {
				if got, _ := c.nodes[0].gossip.node(n.RaftID()); got.GossipAddr != address {
					return fmt.Errorf("gossip has the node at %q, want %s", got.GossipAddr, address)
				}
				return nil
			})
		}
		waitForAlive(t, []*gossip{c.nodes[0].gossip, n.gossip}, 2, 2)
	})
}
