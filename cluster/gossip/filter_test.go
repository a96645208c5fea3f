package gossip

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/simnet"
)

const foreignHost = "127.0.9.1"

// The first bytes of messages of memberlist.
const (
	aliveMessage    = 4
	pushPullMessage = 6
	userMessage     = 8
)

func gossipMessage(kind byte, fields map[string]any) []byte {
	b := bytes.NewBuffer([]byte{kind})
	codec.NewEncoder(b, &codec.MsgpackHandle{}).MustEncode(fields)
	return b.Bytes()
}

// foreignNode forges gossip. Its peer port counts connections and closes them.
type foreignNode struct {
	*simnet.Transport
	t           *testing.T
	connections atomic.Int32
}

func (w *testNetwork) newForeignNode() *foreignNode {
	s := &foreignNode{Transport: w.memory.NewTransport(foreignHost), t: w.t}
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
func (f *foreignNode) tell(to *testNode, raftID, host string, meta nodeMeta) {
	encoded, _ := meta.encode()
	_, _ = f.WriteTo(gossipMessage(aliveMessage, map[string]any{
		"Incarnation": uint32(math.MaxUint32), "Node": raftID, "Addr": []byte(net.ParseIP(host)), "Port": simnet.GossipPort,
		"Meta": encoded, "Vsn": []byte{1, 5, 2, 0, 0, 0},
	}), to.GossipAddr())
	time.Sleep(time.Millisecond)
}

// crowd tells a node of 1,000 nodes that do not exist.
func (f *foreignNode) crowd(to *testNode, clusterID string) {
	for i := range 1000 {
		meta := nodeMeta{Name: fmt.Sprint("x", i), ClusterID: clusterID, PeerAddr: foreignHost + ":7301"}
		f.tell(to, fmt.Sprint("X", i), foreignHost, meta)
	}
}

func TestForgedGossipChangesNothingAboutAMember(t *testing.T) {
	t.Parallel()
	for name, forge := range map[string]func(*nodeMeta){
		"HTTP address": func(m *nodeMeta) { m.HTTPAddr = foreignHost + ":7300" },
		"peer address": func(m *nodeMeta) { m.PeerAddr = foreignHost + ":7301" },
		"name":         func(m *nodeMeta) { m.Name = "forged" },
		"cluster":      func(m *nodeMeta) { m.ClusterID = "OTHER" },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			simulate(t, func(t *testing.T, w *testNetwork) {
				c, s := w.startCluster(3), w.newForeignNode()
				leader := c.leader()
				follower := c.others(leader)[0]
				time.Sleep(2 * checkInterval)
				meta := leader.localMeta()
				forge(&meta)
				for range 1000 {
					s.tell(follower, leader.RaftID(), leader.host, meta)
					if url, name := follower.LeaderURL(), follower.LeaderName(); url != "http://127.0.0.1:1" || name != leader.config.Name {
						t.Fatalf("the leader is %q at %q, want its own name and address", name, url)
					}
				}
				if _, err := follower.Propose(testContext(t), commandOf("a")); err != nil {
					t.Errorf("a write through the follower: %v", err)
				}
				waitForAlive(t, []*gossip{follower.gossip}, 3)
				if got, _ := follower.gossip.node(leader.RaftID()); got.HTTPAddr != "127.0.0.1:1" || got.Name != leader.config.Name {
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
		meta := other.localMeta()
		meta.HTTPAddr = foreignHost + ":7300"
		other.stop()
		n.stop()
		s.tell(n.start(), other.RaftID(), foreignHost, meta)
		waitForAlive(t, []*gossip{n.gossip}, 2)
		if got := fmt.Sprint(n.NodeURLs(), n.Nodes(t.Context()), n.Peers()); strings.Contains(got, foreignHost) {
			t.Errorf("the node shows %s, want nothing of the foreign node", got)
		}

		// The incarnation number of the forged message is higher than any that the member will have.
		other.config.AdvertiseHTTP = "127.0.0.1:2"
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
		liar := w.newNode("liar", func(c *Config) { c.BootstrapExpect = 0 }).open()
		liar.Handle(callProcess, func(context.Context, []byte) ([]byte, error) { return []byte("{}"), nil })
		liar.Handle("secret", func(context.Context, []byte) ([]byte, error) { return nil, nil })
		if err := liar.Start(); err != nil {
			t.Fatal(err)
		}
		s.tell(n, liar.RaftID(), foreignHost, nodeMeta{Name: "liar", ClusterID: n.ClusterID(), PeerAddr: liar.PeerAddr()})
		waitForAlive(t, []*gossip{n.gossip}, 2)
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
			if got := n.list.Load().NumMembers(); got != 3 || n.Refusals()["gossip_members"]() == 0 {
				t.Errorf("gossip has %d nodes after %d refusals, want 3 nodes", got, n.Refusals()["gossip_members"]())
			}
		}
		c.add("n4", func(c *Config) { c.NonVoter = true }).start()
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
		s.crowd(n, "OTHER") // It hides the nodes, but must not make room.
		s.tell(n, "Y", foreignHost, nodeMeta{Name: "y", ClusterID: n.ClusterID()})
		time.Sleep(time.Second)
		if got := n.list.Load().NumMembers(); got != 1+maxUnlisted {
			t.Errorf("gossip has %d nodes, want %d", got, 1+maxUnlisted)
		}
		other.move().start()
		c.commit("after")
		testutil.Eventually(t, testTimeout, func() error {
			if !n.isAlive(other.RaftID()) {
				return errors.New("gossip lacks the member that has returned")
			}
			return nil
		})
	})
}

func TestNodeWithoutAClusterForgetsForgedNodes(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		m, _ := w.newGossipOnly()
		w.newForeignNode().crowd(&testNode{Member: m}, "")
		waitForAlive(t, []*gossip{m.gossip}, maxMembers)
		time.Sleep(15 * time.Minute)
		if !m.hasRoom("new", nil) {
			t.Error("gossip has no room for a new node, want room after the others are dead")
		}
	})
}

func TestClusterRefusesTheMemberAfterTheLimit(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(1)
		n := c.leader()
		var last Server
		for i := range maxMembers - 1 {
			last = Server{RaftID: fmt.Sprint("X", i), Name: fmt.Sprint("x", i), PeerAddr: "127.0.9.9:1", CommandVersion: 99}
			if _, err := n.membership.handleJoin(t.Context(), last); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := n.membership.handleJoin(t.Context(), last); err != nil {
			t.Errorf("a member retries its request: %v, want no error", err)
		}
		late := c.add("late").start()
		late.waitForReason("limit of 64 members")
		if _, listed := serverIn(n.raft.servers(), raft.ServerID(late.RaftID())); listed || n.Refusals()["members"]() == 0 {
			t.Errorf("listed: %t, refusals: %d, want a counted refusal", listed, n.Refusals()["members"]())
		}
	})
}

func TestIdleGossipConnectionsAreLimited(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		n, s := w.startCluster(1).leader(), w.newForeignNode()
		for range maxGossipConnections + 10 {
			if _, err := s.DialTimeout(n.GossipAddr(), time.Second); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Millisecond)
		}
		other, _ := w.newGossipOnly()
		if err := other.gossip.join(n.GossipAddr()); err != nil {
			t.Errorf("another node joins: %v", err)
		}
		if got := n.Refusals()["gossip_connections"](); got != 11 {
			t.Errorf("%d connections were closed, want 11", got)
		}
	})
}

// readerConn is a connection that can only be read.
type readerConn struct {
	net.Conn
	from io.Reader
}

func (c readerConn) Read(b []byte) (int, error) { return c.from.Read(b) }

func readChecked(message []byte) ([]byte, error) {
	return io.ReadAll(&checkedConn{Conn: readerConn{from: bytes.NewReader(message)}})
}

// longField is a map whose unknown field announces 4 GiB.
const longField = "\x81\xa1x\xc9\xff\xff\xff\xff\x00"

func TestGossipPacketsThatTakeMuchMemoryAreDropped(t *testing.T) {
	t.Parallel()
	wrap := func(message string) []byte { // in a compound message with a checksum
		return append([]byte{checksumMessage, 0, 0, 0, 0, compoundMessage, 1, 0, byte(len(message))}, message...)
	}
	for message, want := range map[string]bool{
		string(gossipMessage(0, map[string]any{"SeqNo": 1})):                true,
		string(gossipMessage(compressedMessage, map[string]any{"Algo": 0})): false,
		"\x00" + longField: false,
	} {
		if isPlainPacket([]byte(message)) != want || isPlainPacket(wrap(message)) != want {
			t.Errorf("%q: want accepted to be %t", message, want)
		}
	}
}

func TestGossipMessagesThatTakeMuchMemoryAreRefused(t *testing.T) {
	t.Parallel()
	for name, message := range map[string][]byte{
		"compressed":   gossipMessage(compressedMessage, map[string]any{"Algo": 0}),
		"many nodes":   gossipMessage(pushPullMessage, map[string]any{"Nodes": 1 << 20}),
		"large state":  gossipMessage(pushPullMessage, map[string]any{"UserStateLen": 20 << 20}),
		"long message": gossipMessage(userMessage, map[string]any{"UserMsgLen": 20 << 20}),
		"long field":   append([]byte{pushPullMessage}, longField...),
		"long node":    append(gossipMessage(pushPullMessage, map[string]any{"Nodes": 1}), longField...),
	} {
		if _, err := readChecked(message); !errors.Is(err, errGossipMessage) {
			t.Errorf("%s: %v, want %v", name, err, errGossipMessage)
		}
	}
}

func FuzzGossipHeader(f *testing.F) {
	f.Add(append(gossipMessage(pushPullMessage, map[string]any{"Join": true}), "rest"...))
	f.Add([]byte{checksumMessage, 0, 0, 0, 0, compoundMessage, 1, 0, 2, 0, 0x80})
	f.Fuzz(func(t *testing.T, message []byte) {
		isPlainPacket(message)
		if got, err := readChecked(message); err == nil && !bytes.Equal(got, message[:min(len(message), maxGossipMessage)]) {
			t.Errorf("memberlist gets %q, want %q", got, message)
		}
	})
}
