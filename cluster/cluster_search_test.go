package cluster

import (
	"net"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/cluster/peer"
)

// The first address may lead to another cluster than the second, slower one.
// The reason for waiting is logged once, 5 s after the first decision.
func TestNodeAsksAllJoinAddressesBeforeItDecides(t *testing.T) {
	t.Parallel()
	const reason = "of 3 expected voters"
	for name, c := range map[string]struct {
		join    func(*testNetwork) []string
		decides time.Duration
	}{
		"all have responded": {func(w *testNetwork) []string { return []string{w.newGossipOnly().GossipAddr()} }, 0},
		"one does not respond": {
			func(w *testNetwork) []string { return []string{w.listenUnresponsive()} }, time.Second,
		},
		"there is none to ask": {func(*testNetwork) []string { return nil }, 0},
	} {
		simulate(t, func(t *testing.T, w *testNetwork) {
			logs := w.newNode("n2", func(config *Config) {
				config.Self.BootstrapExpect, config.Gossip.Join = 3, c.join(w)
			}).start().logs
			for _, step := range []struct {
				wait time.Duration
				want int
			}{{c.decides + 4900*time.Millisecond, 0}, {300 * time.Millisecond, 1}, {time.Minute, 1}} {
				time.Sleep(step.wait)
				if got := len(logs.Lines(reason)); got != step.want {
					t.Errorf("%s: after %s more, the reason was logged %d times, want %d", name, step.wait,
						got, step.want)
				}
			}
		})
	}
}

func TestWrongPeerAddressIsExplained(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(1)
		n := c.add("n2", func(c *Config) { c.Self.PeerAddr = "127.0.0.1:1" }).start().waitForCluster()
		n.waitForReason("can connect to 127.0.0.1:1 (check the firewall and the peer-addr and advertise-peer")

		first := w.newNode("first", func(c *Config) { c.Self.BootstrapExpect = 2 }).start()
		w.newNode("second", joining(first), func(c *Config) {
			c.Self.BootstrapExpect, c.Self.PeerAddr = 2, "127.0.0.1:1"
		}).start()
		first.waitForReason("check the firewall and its peer-addr and advertise-peer")
	})
}

func TestMemberWarnsAboutItsLoopbackAddress(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(1)
		n := c.leader()
		// The address is not a loopback address, but connections to it stay on this machine.
		other := peer.Member{RaftID: "R2", Name: "n2", PeerAddr: "0.0.0.0:1"}
		if err := n.ChangeMember(t.Context(), raft.AddNonvoter, other); err != nil {
			t.Fatal(err)
		}
		n.stop()
		n.start().logs.WaitFor(t, "cannot reach this node's loopback address")
	})
}

// forwardingTransport sends the connections for one address to another one, like a load balancer.
type forwardingTransport struct {
	memberlist.Transport
	from, to string
}

func (f forwardingTransport) DialTimeout(address string, timeout time.Duration) (net.Conn, error) {
	if address == f.from {
		address = f.to
	}
	return f.Transport.DialTimeout(address, timeout)
}

func TestNodeJoinsThroughAnAddressThatNoMemberAdvertises(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		const balancer = "127.0.9.9:7302"
		c := w.startCluster(2)
		n := c.add("n3", func(c *Config) { c.Gossip.Join = []string{balancer} })
		n.wrapGossip = func(t memberlist.Transport) memberlist.Transport {
			return forwardingTransport{t, balancer, c.others(c.leaderOf(c.nodes[:2]...))[0].GossipAddr()}
		}
		n.start().waitForCluster()
	})
}

// The node that the others name has no join addresses itself. It starts last, so the others form the cluster.
func TestWaitingNodeJoinsTheClusterThatTheOthersForm(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		expecting := func(c *Config) { c.Self.BootstrapExpect, c.Membership.BootstrapDelay = 2, 2*time.Second }
		seed := w.newNode("seed", expecting)
		for _, name := range []string{"n1", "n2"} {
			w.newNode(name, expecting, func(c *Config) { c.Gossip.Join = []string{seed.host + ":7302"} }).start()
		}
		if seed.start().waitForCluster().FormedCluster() {
			t.Error("the seed has formed the cluster, want the two others")
		}
	})
}
