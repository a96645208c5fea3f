package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/memberlist"

	"github.com/musterhq/muster/cluster/gossip"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/clustertest"
	"github.com/musterhq/muster/internal/testutil/simnet"
)

const foreignHost = "127.0.9.1"

// foreignNode forges gossip. Its peer port counts connections and closes them.
type foreignNode struct {
	*simnet.Transport
	t           *testing.T
	connections atomic.Int32
}

func (w *testNetwork) newForeignNode() *foreignNode {
	s := &foreignNode{Transport: w.NewTransport(foreignHost), t: w.t}
	listener, err := s.Listen(w.t.Context(), foreignHost+":7301")
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { _ = listener.Close() })
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			s.connections.Add(1)
			_ = conn.Close()
		}
	}()
	return s
}

// tell says to a node that another one is alive, with the highest incarnation number.
func (f *foreignNode) tell(to *testNode, raftID, host string, meta peer.Info) {
	const aliveMessage = 4
	encoded, _ := json.Marshal(meta)
	message := bytes.NewBuffer([]byte{aliveMessage})
	codec.NewEncoder(message, &codec.MsgpackHandle{}).MustEncode(map[string]any{
		"Incarnation": uint32(math.MaxUint32), "Node": raftID, "Addr": []byte(net.ParseIP(host)),
		"Port": simnet.GossipPort,
		"Meta": encoded, "Vsn": []byte{1, 5, 2, 0, 0, 0},
	})
	_, _ = f.WriteTo(message.Bytes(), to.GossipAddr())
	time.Sleep(time.Millisecond)
}

// crowd tells a node of 1,000 nodes that do not exist.
func (f *foreignNode) crowd(to *testNode, clusterID string) {
	for i := range 1000 {
		meta := peer.Info{Name: fmt.Sprint("x", i), ClusterID: clusterID, PeerAddr: foreignHost + ":7301"}
		f.tell(to, fmt.Sprint("X", i), foreignHost, meta)
	}
}

func TestForgedGossipChangesNothingAboutAMember(t *testing.T) {
	t.Parallel()
	for name, forge := range map[string]func(*peer.Info){
		"HTTP address": func(m *peer.Info) { m.HTTPAddr = foreignHost + ":7300" },
		"peer address": func(m *peer.Info) { m.PeerAddr = foreignHost + ":7301" },
		"name":         func(m *peer.Info) { m.Name = "forged" },
		"cluster":      func(m *peer.Info) { m.ClusterID = "OTHER" },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			simulate(t, func(t *testing.T, w *testNetwork) {
				c, s := w.startCluster(3), w.newForeignNode()
				leader := c.leader()
				follower := c.others(leader)[0]
				time.Sleep(2 * peer.StatusInterval)
				meta := leader.Gossip.Self()
				forge(&meta)
				for range 1000 {
					s.tell(follower, leader.RaftID(), leader.host, meta)
					if url, name := follower.LeaderURL(), follower.LeaderName(); url != "http://127.0.0.1:1" ||
						name != leader.config.Self.Name {
						t.Fatalf("the leader is %q at %q, want its own name and address", name, url)
					}
				}
				if _, err := follower.Propose(testContext(t), commandOf("a")); err != nil {
					t.Errorf("a write through the follower: %v", err)
				}
				waitForAlive(t, []*gossip.Gossip{follower.Gossip}, 3)
				if got, _ := follower.Gossip.Node(leader.RaftID()); got.HTTPAddr != "127.0.0.1:1" ||
					got.Name != leader.config.Self.Name {
					t.Errorf("gossip has %+v, want what the leader says", got)
				}
				if got := s.connections.Load(); got > 300 {
					t.Errorf("1,000 packets caused %d connections, want few", got)
				}
			})
		})
	}
}

func TestHTTPAddressIsUnknownUntilTheMemberHasToldIt(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c, s := w.startCluster(2), w.newForeignNode()
		n, other := c.nodes[0], c.nodes[1]
		meta := other.Gossip.Self()
		meta.HTTPAddr = foreignHost + ":7300"
		other.stop()
		n.stop()
		s.tell(n.start(), other.RaftID(), foreignHost, meta)
		waitForAlive(t, []*gossip.Gossip{n.Gossip}, 2)
		if got := fmt.Sprint(n.NodeURLs(), n.Describe(t.Context()).Nodes, n.Addresses()); strings.Contains(got,
			foreignHost) {
			t.Errorf("the node shows %s, want nothing of the foreign node", got)
		}

		// The incarnation number of the forged message is higher than any that the member will have.
		other.config.Self.HTTPAddr = "127.0.0.1:2"
		other.start()
		testutil.Eventually(t, testTimeout, func() error {
			if got := n.NodeURLs(); !slices.Contains(got, "http://127.0.0.1:2") {
				return fmt.Errorf("the URLs are %q, want the new one", got)
			}
			return nil
		})
	})
}

func TestRequestWaitsUntilTheNodeAtAHintedAddressConfirmsItsID(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c, s := w.startCluster(2), w.newForeignNode()
		n := c.leader()
		c.others(n)[0].stop()
		time.Sleep(10 * time.Second) // Without a leader, gossip accepts nodes that are not in the configuration.
		liar := w.newNode("liar", func(c *Config) { c.Self.BootstrapExpect = 0 }).open()
		liar.Handle("process", func(context.Context, []byte) ([]byte, error) { return []byte("{}"), nil })
		liar.Handle("secret", func(context.Context, []byte) ([]byte, error) { return nil, nil })
		if err := liar.Start(); err != nil {
			t.Fatal(err)
		}
		s.tell(n, liar.RaftID(), foreignHost,
			peer.Info{Name: "liar", ClusterID: n.ClusterID(), PeerAddr: liar.PeerAddr()})
		waitForAlive(t, []*gossip.Gossip{n.Gossip}, 2)
		if _, err := n.Call(testContext(t), liar.RaftID(), "secret", nil); !errors.Is(err, peer.ErrUnreachable) {
			t.Errorf("the call: %v, want ErrUnreachable", err)
		}
	})
}

func TestForgedNodesDoNotEnterTheGossipOfACluster(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c, s := w.startCluster(3), w.newForeignNode()
		for _, n := range c.nodes {
			s.crowd(n, n.ClusterID())
			if got := len(n.Gossip.Nodes()); got != 3 || n.Refusals()["gossip_members"]() == 0 {
				t.Errorf("gossip has %d nodes after %d refusals, want 3 nodes", got, n.Refusals()["gossip_members"]())
			}
		}
		c.add("n4", func(c *Config) { c.Self.NonVoter = true }).start()
		c.waitForServers(c.nodes, c.serversWith(c.nodes[3])...)
		if got := s.connections.Load(); got != 0 {
			t.Errorf("the foreign node got %d connections, want none", got)
		}
	})
}

func TestGossipWithoutALeaderIsLimitedAndKeepsRoomForMembers(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c, s := w.startCluster(2), w.newForeignNode()
		n, other := c.nodes[0], c.nodes[1]
		other.stop()
		n.stop()
		s.crowd(n.start(), n.ClusterID())
		if got := len(n.Gossip.Nodes()); got != 1+8 {
			t.Errorf("gossip has %d nodes, want this one and 8 others", got)
		}
		s.crowd(n, "OTHER") // The id of another cluster hides these nodes, but must not make room for new ones.
		s.tell(n, "Y", foreignHost, peer.Info{Name: "y", ClusterID: n.ClusterID()})
		time.Sleep(time.Second)
		if n.Gossip.Lists("Y") {
			t.Error("gossip has made room for another forged node")
		}
		other.move().start()
		c.commit("after")
		testutil.Eventually(t, testTimeout, func() error {
			if !n.Gossip.Lists(other.RaftID()) {
				return errors.New("gossip lacks the member that has returned")
			}
			return nil
		})
	})
}

func TestNodeWithoutAClusterForgetsForgedNodes(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		m, s := w.newGossipOnly(), w.newForeignNode()
		s.crowd(m, "")
		waitForAlive(t, []*gossip.Gossip{m.Gossip}, peer.MaxMembers)
		time.Sleep(15 * time.Minute)
		s.tell(m, "new", foreignHost, peer.Info{Name: "new"})
		if !m.Gossip.Lists("new") {
			t.Error("gossip has no room for a new node, want room after the others are dead")
		}
	})
}

func TestClusterRefusesTheMemberAfterTheLimit(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(1)
		n := c.leader()
		var last peer.Member
		for i := range peer.MaxMembers - 1 {
			last = peer.Member{
				RaftID: fmt.Sprint("X", i), Name: fmt.Sprint("x", i), PeerAddr: "127.0.9.9:1", CommandVersion: 99,
			}
			if err := n.receive("join", last); err != nil {
				t.Fatal(err)
			}
		}
		if err := n.receive("join", last); err != nil {
			t.Errorf("a member retries its request: %v, want no error", err)
		}
		late := c.add("late").start()
		late.waitForReason("limit of 64 members")
		if _, listed := peer.FindMember(n.Members(), late.RaftID()); listed || n.Refusals()["members"]() == 0 {
			t.Errorf("listed: %t, refusals: %d, want a counted refusal", listed, n.Refusals()["members"]())
		}
	})
}

func TestGossipFindsMembersWithoutJoinAddresses(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		c.commit("before")
		for _, n := range c.nodes {
			n.stop()
		}
		var all []*gossip.Gossip
		for _, n := range c.nodes {
			n.config.Gossip.Join = []string{"127.0.9.9:7302"} // a node that is gone
			all = append(all, n.start().Gossip)
		}
		waitForAlive(t, all, 3, 3, 3)
	})
}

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
			c.Gossip.Advertise, c.Self.BootstrapExpect, c.Membership.BootstrapDelay = "n2.example:7302", 1, time.Second
			c.Gossip.Resolve = func(context.Context, string) ([]netip.AddrPort, error) {
				if address := resolved.Load(); address != nil {
					return []netip.AddrPort{*address}, nil
				}
				return nil, &net.DNSError{Err: "no such host"}
			}
		})
		n.wrapGossip = func(t memberlist.Transport) memberlist.Transport { return reopenedTransport{t} }
		n.start().logs.WaitFor(t, "failed to resolve advertised gossip address")
		time.Sleep(10 * time.Second)
		if id := n.ClusterID(); id != "" {
			t.Fatalf("the node has formed cluster %s before it could see another", id)
		}
		// At first, the name still resolves to the address of the previous container.
		for _, address := range []string{"127.0.9.9:7302", n.host + ":7302"} {
			resolved.Store(new(netip.MustParseAddrPort(address)))
			testutil.Eventually(t, testTimeout, func() error {
				if got, _ := c.nodes[0].Gossip.Node(n.RaftID()); got.GossipAddr != address {
					return fmt.Errorf("gossip has the node at %q, want %s", got.GossipAddr, address)
				}
				return nil
			})
		}
		waitForAlive(t, []*gossip.Gossip{c.nodes[0].Gossip, n.Gossip}, 2, 2)
	})
}

func TestTooLargeMetadataIsRejectedAtTheStart(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		n := w.newNode("n1", func(c *Config) { c.Self.Meta = map[string]string{"note": strings.Repeat("x", 500)} })
		n.config.Raft.Machine, n.config.Log = clustertest.NewMachine(), n.logs.Logger()
		n.connect()
		_, err := New(t.Context(), n.config)
		if err == nil || !strings.Contains(err.Error(), "node-meta") {
			t.Fatalf("error %v, want the advice to node-meta", err)
		}
		n.config.Self.Meta = nil
		n.start()
	})
}
