package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/oklog/ulid/v2"

	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/internal/testutil"
)

func TestThreeNodesFormACluster(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	id := c.nodes[0].ClusterID()
	for _, n := range c.nodes {
		if n.ClusterID() != id {
			t.Errorf("%s is in cluster %s, n1 in %s", n.config.Name, n.ClusterID(), id)
		}
		if len(n.voters()) != 3 {
			t.Errorf("%s has the voters %v", n.config.Name, n.voters())
		}
	}
	index := c.commit("hello")
	for _, n := range c.nodes {
		if err := n.machine.WaitForIndex(testContext(t), index); err != nil {
			t.Errorf("%s has not applied the entry: %v", n.config.Name, err)
		}
	}
}

func TestClustersOfOneAndTwoNodes(t *testing.T) {
	t.Parallel()
	for _, size := range []int{1, 2} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			t.Parallel()
			c := startCluster(t, size)
			index := c.commit("hello")
			for _, n := range c.nodes {
				read, err := n.ReadIndex(testContext(t))
				if err != nil || read < index {
					t.Errorf("%s: read index %d (%v), committed %d", n.config.Name, read, err, index)
				}
				if err := n.machine.WaitForIndex(testContext(t), index); err != nil {
					t.Errorf("%s: %v", n.config.Name, err)
				}
			}
			leader := c.leader()
			leader.StepDown(testContext(t))
			leader.stop()
			for _, o := range c.others(leader) {
				leader.config.Join = append(leader.config.Join, o.GossipAddr()) // Its own address has changed.
			}
			leader.start()
			if again := c.commit("again"); again <= index {
				t.Errorf("index %d after a restart, and %d before", again, index)
			}
		})
	}
}

// Each side of a network partition may form a cluster.
func TestTwoClustersNeverMerge(t *testing.T) {
	t.Parallel()
	a, b := newTestNode(t, "a").start().waitForCluster(), newTestNode(t, "b").start().waitForCluster()
	ids := []string{a.ClusterID(), b.ClusterID()}
	if ids[0] == ids[1] {
		t.Fatalf("both clusters have the id %s", ids[0])
	}
	testutil.Eventually(t, testTimeout, func() error {
		if a.gossip.localMeta().ClusterID == "" || b.gossip.localMeta().ClusterID == "" {
			return errors.New("gossip does not have the cluster ids yet")
		}
		return nil
	})
	if err := b.gossip.join(a.GossipAddr()); err == nil || !strings.Contains(err.Error(), errForeignCluster.Error()) {
		t.Errorf("gossip with the other cluster: %v", err)
	}
	for _, n := range []*testNode{a, b} {
		n.logs.waitFor(t, "gossip has found a node of another cluster")
		if met := n.gossip.aliveNodes(); len(met) != 1 {
			t.Errorf("gossip of %s knows %v", n.config.Name, met)
		}
	}

	at := Server{RaftID: b.RaftID(), Name: "b", PeerAddr: b.PeerAddr()}
	_, err := a.peers.call(testContext(t), at.String(), callTerm, nil)
	if err == nil || !strings.Contains(err.Error(), "belongs to cluster "+ids[1]) {
		t.Errorf("a call from the other cluster: %v", err)
	}
	request := a.notifier.request(raft.Log{Index: 1, Term: a.Term() + 100})
	if a.transport.AppendEntries(raft.ServerID(b.RaftID()), at.address(), request, new(raft.AppendEntriesResponse)) == nil {
		t.Error("the other cluster accepted a Raft message")
	}
	if b.Term() > 50 {
		t.Errorf("the other cluster has changed the term to %d", b.Term())
	}

	late := newTestNode(t, "late", joining(a, b)).start()
	late.logs.waitFor(t, "finds nodes of two clusters")
	for i, n := range []*testNode{a, b} {
		if n.ClusterID() != ids[i] || len(n.servers()) != 1 {
			t.Errorf("%s: cluster %s, before %s, servers %v", n.config.Name, n.ClusterID(), ids[i], n.servers())
		}
	}
	if late.ClusterID() != "" {
		t.Errorf("a new node joined cluster %s", late.ClusterID())
	}
}

func TestNodesWithTheSameNameFormNoCluster(t *testing.T) {
	t.Parallel()
	expect2 := func(c *Config) { c.BootstrapExpect = 2 }
	first := newTestNode(t, "twin", expect2).start()
	second := newTestNode(t, "twin", joining(first), expect2).start()
	first.logs.waitFor(t, `two nodes have the name`)
	if len(first.logs.lines("--node-id")) == 0 {
		t.Error("the message names no flag")
	}
	for _, n := range []*testNode{first, second} {
		if n.identity.clusterID() != "" {
			t.Errorf("a node has voted for cluster %s", n.identity.clusterID())
		}
	}
}

func TestBootstrapContinuesAfterARestart(t *testing.T) {
	t.Parallel()
	expect3 := func(c *Config) { c.BootstrapExpect = 3 }
	first := newTestNode(t, "n1", expect3).start() // The first node has the lowest id, so it forms the cluster.
	second := newTestNode(t, "n2", joining(first), expect3).start()
	third := newTestNode(t, "n3", joining(first), expect3).open()
	asked := make(chan struct{}, 100)
	stopped := make(chan struct{})
	third.Handle(callVote, func(ctx context.Context, request []byte) ([]byte, error) {
		select {
		case <-stopped:
			return third.handleVote(ctx, request)
		default:
			asked <- struct{}{}
			return nil, errors.New("not now")
		}
	})
	if err := third.Start(); err != nil {
		t.Fatal(err)
	}
	select {
	case <-asked:
	case <-testContext(t).Done():
		t.Fatal("the third node was not asked for its vote")
	}
	clusterID := second.identity.clusterID()
	first.stop()
	close(stopped)
	if clusterID == "" || first.identity.clusterID() != clusterID {
		t.Fatalf("the first node has voted for %q, the second for %q", first.identity.clusterID(), clusterID)
	}
	err := second.tryFindCluster(t.Context())
	if _, waiting := errors.AsType[waitingError](err); !waiting || !strings.Contains(err.Error(), `node "n1"`) {
		t.Errorf("the second node does not wait for the first: %v", err)
	}

	joining(second)(&first.config)
	first.config.BootstrapExpect = 3
	first.start()
	for _, n := range []*testNode{first, second, third} {
		if n.waitForCluster().ClusterID() != clusterID {
			t.Errorf("%s is in cluster %s, want %s", n.config.Name, n.ClusterID(), clusterID)
		}
	}
}

func TestBootstrapExcludesANodeThatVotedForAnotherCluster(t *testing.T) {
	t.Parallel()
	expect2 := func(c *Config) { c.BootstrapExpect = 2 }
	first := newTestNode(t, "n1", expect2).start()
	second := newTestNode(t, "n2", joining(first), expect2).open()
	elsewhere := bootstrapVote{
		ClusterID: ulid.Make().String(), Servers: []Server{{RaftID: "gone", Name: "gone"}, {RaftID: second.RaftID()}},
	}
	if err := second.identity.vote(elsewhere); err != nil {
		t.Fatal(err)
	}
	if err := second.Start(); err != nil {
		t.Fatal(err)
	}
	first.logs.waitFor(t, `can't be part of a new cluster`)
	if len(first.logs.lines("voted to form cluster "+elsewhere.ClusterID)) == 0 {
		t.Error("the message does not name the other cluster")
	}
	if first.identity.clusterID() != "" {
		t.Error("the first node has voted before it asked the others")
	}
}

func TestInvalidBootstrapVotesAreRejected(t *testing.T) {
	t.Parallel()
	n := newTestNode(t, "n1", func(c *Config) { c.BootstrapExpect = 3 }).open()
	_, err := n.handleVote(t.Context(), []byte(`{"cluster_id":"x","servers":[{"raft_id":"another"}]}`))
	if err == nil || n.identity.clusterID() != "" {
		t.Errorf("a vote for a cluster without this node: %v", err)
	}
	if _, err := n.handleVote(t.Context(), []byte(`{`)); err == nil {
		t.Error("an unreadable vote was accepted")
	}
	if _, err := n.handleCanVote(t.Context(), []byte(`{}`)); err != nil {
		t.Errorf("a node without a vote: %v", err)
	}
}

// This holds when the cluster forms and after a restart.
func TestOnlyVoterIsElectedImmediately(t *testing.T) {
	t.Parallel()
	n := newTestNode(t, "n1", func(c *Config) {
		c.TuneRaft = func(r *raft.Config) { r.HeartbeatTimeout, r.ElectionTimeout = time.Hour, time.Hour }
	})
	for range 2 {
		n.start().waitForCluster()
		testutil.Eventually(t, testTimeout, func() error {
			if !n.IsLeader() {
				return fmt.Errorf("%s is not the leader", n.config.Name)
			}
			return nil
		})
		n.commit("entry")
		if got := n.raft.ReloadableConfig().HeartbeatTimeout; got != time.Hour {
			t.Errorf("the heartbeat timeout is %s afterwards", got)
		}
		n.stop()
	}
}

func TestOneOfSeveralVotersWaitsForHeartbeats(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	c.leader()
	for _, n := range c.nodes {
		n.stop()
	}
	n := c.nodes[0]
	n.config.TuneRaft = func(r *raft.Config) { r.HeartbeatTimeout, r.ElectionTimeout = time.Hour, time.Hour }
	n.start()
	if err := n.electOnlyVoter(); err != nil {
		t.Fatal(err)
	}
	if state := n.raft.State(); state != raft.Follower {
		t.Errorf("the node is a %s", state)
	}
}

// withoutDisk starts a node again that has lost its disk, at the same addresses.
func (n *testNode) withoutDisk(change func(*Config)) *testNode {
	n.t.Helper()
	n.stop()
	n.keepPorts()
	n.config.DataDir = n.t.TempDir()
	change(&n.config)
	return n.start()
}

// waitForReason waits until the node says why it has no cluster.
func (n *testNode) waitForReason(text string) {
	n.t.Helper()
	testutil.Eventually(n.t, testTimeout, func() error {
		if got := n.waitsFor(); !strings.Contains(got, text) {
			return fmt.Errorf("%s says %s", n.config.Name, got)
		}
		return nil
	})
}

// Most nodes of a cluster lose their disks, and two that have all the data can't elect a leader. An empty cluster beside them
// would take their place.
func TestNodesWithoutDisksFormNoClusterBesideOthers(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, fastMembership)
	c.add("n4", fastMembership).start()
	c.add("n5", fastMembership).start()
	c.waitForServers(c.nodes, "n1:voter", "n2:voter", "n3:voter", "n4:voter", "n5:voter")
	index := c.commit("data")
	lost, left := c.nodes[:3], c.nodes[3:]
	for _, n := range left {
		if err := n.machine.WaitForIndex(testContext(t), index); err != nil {
			t.Fatal(err)
		}
	}
	for _, n := range lost {
		n.stop()
	}
	firstFlags := func(c *Config) {
		c.BootstrapExpect, c.BootstrapDelay, c.Join = 3, 5*time.Second, nil
		for _, n := range lost {
			c.Join = append(c.Join, n.GossipAddr())
		}
	}
	for _, n := range lost {
		n.withoutDisk(firstFlags)
	}
	for _, n := range lost {
		n.logs.waitFor(t, "this node has heard of a cluster")
	}

	// The operator stops the last nodes that have the data. The others know that without gossip, also after a restart.
	for _, n := range left {
		n.stop()
		n.keepPorts()
	}
	for _, n := range lost {
		n.stop()
		n.config.BootstrapDelay = 0
		n.start()
	}
	for _, n := range lost {
		n.waitForReason("muster cluster init --force")
		testutil.Eventually(t, testTimeout, func() error {
			if met := len(n.gossip.aliveNodes()); met != 3 {
				return fmt.Errorf("%s has met %d nodes", n.config.Name, met)
			}
			return nil
		})
		if _, _, err := n.InitCluster(testContext(t), false); !errors.Is(err, fault.ErrConflict) {
			t.Errorf("%s forms a cluster: %v", n.config.Name, err)
		}
		if id := n.identity.clusterID(); id != "" {
			t.Errorf("%s is in cluster %s", n.config.Name, id)
		}
	}

	// They join the new cluster that is recovered from the old one.
	recovered := left[0].recoverNode()
	left[0].start()
	left[1].withoutDisk(func(*Config) {})
	for _, n := range c.nodes {
		if id := n.waitForCluster().ClusterID(); id != recovered {
			t.Errorf("%s is in cluster %s, want %s", n.config.Name, id, recovered)
		}
		if err := n.machine.WaitForIndex(testContext(t), index); err != nil {
			t.Errorf("%s does not have the data: %v", n.config.Name, err)
		}
	}
}

// The first node of a cluster that has grown has neither --bootstrap-expect nor --join.
func TestFirstNodeWithoutItsDiskFormsNoClusterBesideOthers(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1, fastMembership)
	c.add("n2", fastMembership).start()
	c.waitForServers(c.nodes, "n1:voter", "n2:voter")
	first := c.nodes[0].withoutDisk(func(c *Config) { c.BootstrapDelay = 5 * time.Second })
	first.logs.waitFor(t, "this node has heard of a cluster")
	first.waitForReason("a node of cluster " + c.nodes[1].ClusterID() + " runs on 127.0.0.1")
	if id := first.identity.clusterID(); id != "" {
		t.Errorf("the node is in cluster %s", id)
	}
}

func TestInitClusterFormsAClusterOfAllWaitingNodes(t *testing.T) {
	t.Parallel()
	first := newTestNode(t, "n1", func(c *Config) { c.BootstrapExpect = 5 }).start()
	second := newTestNode(t, "n2", joining(first)).start()
	replica := newTestNode(t, "n3", joining(first), func(c *Config) { c.NonVoter = true }).start()
	for _, n := range []*testNode{first, second, replica} {
		testutil.Eventually(t, testTimeout, func() error {
			if met := len(n.gossip.aliveNodes()); met != 3 {
				return fmt.Errorf("%s has met %d nodes", n.config.Name, met)
			}
			return nil
		})
	}
	if !second.identity.hear("GONE") {
		t.Fatal("the second node knows the cluster already")
	}
	if _, _, err := second.InitCluster(testContext(t), false); !errors.Is(err, fault.ErrConflict) ||
		!strings.Contains(err.Error(), "GONE") || first.identity.clusterID() != "" {
		t.Errorf("a cluster beside one that a node has heard of: %v", err)
	}
	id, voters, err := replica.InitCluster(testContext(t), true)
	if err != nil || len(voters) != 2 {
		t.Fatalf("voters %v, error %v", voters, err)
	}
	for _, n := range []*testNode{first, second, replica} {
		if got := n.waitForCluster().ClusterID(); got != id {
			t.Errorf("%s is in cluster %s, want %s", n.config.Name, got, id)
		}
	}
	if _, _, err := second.InitCluster(testContext(t), true); !errors.Is(err, fault.ErrConflict) {
		t.Errorf("a member forms another cluster: %v", err)
	}
}

func TestMissingVotersAreExplained(t *testing.T) {
	t.Parallel()
	node := func(name string, expect int) gossipNode {
		return gossipNode{nodeMeta: nodeMeta{Name: name, BootstrapExpect: expect}}
	}
	voters := []gossipNode{node("n2", 3), node("n1", 3)}
	text := missingVoters(3, voters, append(voters, node("n4", 5))).Error()
	for _, want := range []string{"2 of the 3 expected voters have met (n1, n2)", `"n4" has --bootstrap-expect 5`} {
		if !strings.Contains(text, want) {
			t.Errorf("%q does not contain %q", text, want)
		}
	}
}

func TestWrongPeerAddressIsExplained(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)
	n := c.add("n2", func(c *Config) { c.AdvertisePeer = "127.0.0.1:1" }).start().waitForCluster()
	n.waitForReason("can't connect to 127.0.0.1:1; check the firewall, and --peer-addr or --advertise-peer")
	err := c.nodes[0].callVoters(testContext(t), callCanVote, bootstrapVote{Servers: []Server{n.self()}})
	if err == nil || !strings.Contains(err.Error(), "--advertise-peer") {
		t.Errorf("a voter that can't be reached: %v", err)
	}
}

func TestMemberWarnsAboutItsLoopbackAddress(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)
	n := c.leader()
	// The address is not a loopback address, but connections to it stay on this machine.
	other := Server{RaftID: "R2", Name: "n2", PeerAddr: "0.0.0.0:1"}
	if err := n.raft.AddNonvoter("R2", other.address(), 0, 0).Error(); err != nil {
		t.Fatal(err)
	}
	n.stop()
	n.start().logs.waitFor(t, "this node has a loopback address")
}
