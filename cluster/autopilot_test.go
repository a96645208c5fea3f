package cluster

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/testutil"
)

// fastMembership shortens the timing of autopilot, and lengthens the timeouts of Raft so that a busy machine causes no
// election.
func fastMembership(c *Config) {
	c.TuneRaft, c.RaftMultiplier = nil, 2
	c.timing = timing{
		checkInterval: 100 * time.Millisecond, stabilization: 300 * time.Millisecond,
		replaceAfter: time.Second, addressSettling: 300 * time.Millisecond,
	}
}

// keepPorts makes a node listen at the same ports after a restart.
func (n *testNode) keepPorts() *testNode {
	n.config.PeerAddr, n.config.GossipAddr = n.PeerAddr(), n.GossipAddr()
	return n
}

// deleteDisk deletes the data directory of a stopped node.
func (n *testNode) deleteDisk() {
	n.t.Helper()
	if err := os.RemoveAll(n.config.DataDir); err != nil {
		n.t.Fatal(err)
	}
}

// waitForServers waits until the nodes have exactly these servers in their configuration, as name:voter or name:nonvoter.
func (c *testCluster) waitForServers(nodes []*testNode, want ...string) {
	c.t.Helper()
	slices.Sort(want)
	for _, n := range nodes {
		testutil.Eventually(c.t, testTimeout, func() error {
			var got []string
			for _, s := range n.servers() {
				got = append(got, serverOf(s).Name+":"+strings.ToLower(s.Suffrage.String()))
			}
			slices.Sort(got)
			if !slices.Equal(got, want) {
				return fmt.Errorf("%s has the servers %v, want %v", n.config.Name, got, want)
			}
			return nil
		})
	}
}

func TestNewNodeIsPromotedToVoter(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, fastMembership)
	index := c.leader().commit("before")
	added := c.add("n4", fastMembership).start().waitForCluster()
	c.waitForServers(c.nodes, "n1:voter", "n2:voter", "n3:voter", "n4:voter")
	if err := added.machine.WaitForIndex(testContext(t), index); err != nil {
		t.Errorf("the new voter does not have the log: %v", err)
	}
}

func TestReadReplicaIsNeverPromoted(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1, fastMembership)
	replica := c.add("copy", fastMembership, func(c *Config) { c.NonVoter = true }).start().waitForCluster()
	c.add("n2", fastMembership).start().waitForCluster()
	c.waitForServers(c.nodes, "n1:voter", "n2:voter", "copy:nonvoter")
	if err := replica.machine.WaitForIndex(testContext(t), c.leader().commit("hello")); err != nil {
		t.Errorf("the replica does not follow the log: %v", err)
	}
	c.nodes[2].stop() // The replica must not replace it in the quorum.
	testutil.Eventually(t, testTimeout, func() error {
		if leader, _ := c.nodes[0].Leader(); leader != "" {
			return fmt.Errorf("%s is still the leader", leader)
		}
		return nil
	})
}

func TestNodeWithoutItsDiskReplacesItself(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, fastMembership)
	lost := c.others(c.leader())[0].keepPorts()
	label, old, peer := lost.config.Name, lost.RaftID(), lost.PeerAddr()
	lost.stop()
	lost.deleteDisk()
	index := c.leaderOf(c.others(lost)...).commit("while it is away")
	joining(c.others(lost)...)(&lost.config)
	lost.start()
	lost.logs.waitFor(t, "has the name \\\""+label) // The old node may still be alive.
	lost.waitForCluster()

	// The node has the address of the old one, and must not answer in its name.
	leader := c.leaderOf(c.nodes...)
	at := Server{RaftID: old, Name: label, PeerAddr: peer}
	var vote raft.RequestVoteResponse
	header := leader.notifier.request(raft.Log{Index: 1, Term: 1}).RPCHeader
	request := &raft.RequestVoteRequest{RPCHeader: header, Term: 1}
	err := leader.transport.RequestVote(raft.ServerID(old), at.address(), request, &vote)
	if err == nil {
		t.Error("the node voted in the name of the old one")
	}
	if _, err := leader.peers.call(testContext(t), at.String(), callTerm, nil); err == nil {
		t.Error("the node answered a call to the old one")
	}

	c.waitForServers(c.nodes, "n1:voter", "n2:voter", "n3:voter")
	for _, s := range leader.servers() {
		if string(s.ID) == old {
			t.Error("the old server is still in the configuration")
		}
	}
	if err := lost.machine.WaitForIndex(testContext(t), index); err != nil {
		t.Error(err)
	}
	if most := leader.mostVoters(); most > 3 {
		t.Errorf("meanwhile, the cluster had %d voters, one of them dead: it would have lost its quorum with the new node", most)
	}
}

// mostVoters returns the highest number of voters in the configurations in the log.
func (n *testNode) mostVoters() (most int) {
	n.t.Helper()
	log := n.storage.Log()
	first, err1 := log.FirstIndex()
	last, err2 := log.LastIndex()
	if err := errors.Join(err1, err2); err != nil {
		n.t.Fatal(err)
	}
	for index := first; index <= last; index++ {
		var entry raft.Log
		if err := log.GetLog(index, &entry); err != nil {
			n.t.Fatal(err)
		}
		if entry.Type != raft.LogConfiguration {
			continue
		}
		voters := 0
		for _, s := range raft.DecodeConfiguration(entry.Data).Servers {
			if s.Suffrage == raft.Voter {
				voters++
			}
		}
		most = max(most, voters)
	}
	return most
}

func TestNewNodeTakesTheVoteOfADeadOneUntilItReturns(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, fastMembership)
	dead := c.others(c.leader())[0].keepPorts()
	others := c.others(dead)
	dead.stop()
	added := c.add("n4", fastMembership).start().waitForCluster()
	live := c.others(dead)
	c.waitForServers(live, c.serversWith(dead)...)
	if most := c.leaderOf(live...).mostVoters(); most > 3 {
		t.Errorf("meanwhile, the cluster had %d voters, one of them dead", most)
	}
	added.stop()
	c.commitOn(others, "two of three")
	added.start()
	dead.start()
	c.waitForServers(c.nodes, c.serversWith()...)
}

// sinceAnswer returns the time since this leader got an answer from another node.
func (n *testNode) sinceAnswer(other *testNode) time.Duration {
	n.contact.mu.Lock()
	defer n.contact.mu.Unlock()
	since := n.contact.since
	if last, ok := n.contact.statuses[raft.ServerID(other.RaftID())]; ok {
		since = last.at
	}
	return time.Since(since)
}

// serversWith returns all nodes for waitForServers, the given ones as nonvoters.
func (c *testCluster) serversWith(nonvoters ...*testNode) (want []string) {
	for _, n := range c.nodes {
		if slices.Contains(nonvoters, n) {
			want = append(want, n.config.Name+":nonvoter")
		} else {
			want = append(want, n.config.Name+":voter")
		}
	}
	return want
}

func TestNodeThatGossipReachesKeepsItsVote(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 4, fastMembership, func(c *Config) { c.DeadAfter = time.Second })
	cut := c.others(c.leader())[0]
	others := c.others(cut)
	for _, n := range others {
		c.network.disconnect(n.config.Name, cut.config.Name)
	}
	testutil.Eventually(t, testTimeout, func() error {
		if silent := c.leaderOf(others...).sinceAnswer(cut); silent < 2*cut.config.DeadAfter {
			return fmt.Errorf("the node has been disconnected for %s", silent)
		}
		return nil
	})
	if len(c.leaderOf(others...).voters()) != 4 {
		t.Fatal("the node has lost its vote")
	}
	cut.stop()
	c.waitForServers(others, c.serversWith(cut)...)
}

// Of five voters, two die and lose their votes, then a third one dies. One of them is removed by an operator while it is down.
func TestDeadVotersGetTheirVotesBackUnlessAnOperatorRemovedThem(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 5, fastMembership, func(c *Config) { c.DeadAfter = time.Second })
	dead := c.others(c.leader())[:3]
	rest := slices.DeleteFunc(slices.Clone(c.nodes), func(n *testNode) bool { return slices.Contains(dead, n) })
	for _, n := range dead {
		n.keepPorts()
	}
	dead[0].stop()
	dead[1].stop()
	c.waitForServers(rest, c.serversWith(dead[:2]...)...)
	dead[2].stop()
	testutil.Eventually(t, testTimeout, func() error {
		if silent := c.leaderOf(rest...).sinceAnswer(dead[2]); silent < 2*dead[2].config.DeadAfter {
			return fmt.Errorf("the node has been dead for %s", silent)
		}
		return nil
	})
	c.waitForServers(rest, c.serversWith(dead[:2]...)...)
	c.commitOn(rest, "two of three")

	removed := dead[0]
	if _, err := rest[0].RemoveNode(testContext(t), removed.config.Name, false, ""); err != nil {
		t.Fatal(err)
	}
	old := c.leaderOf(rest...)
	for _, n := range dead {
		n.start()
	}
	removed.waitForRemoval()
	c.nodes = c.others(removed)
	c.waitForServers(c.nodes, c.serversWith()...)
	if _, err := rest[0].TransferLeadership(testContext(t), ""); err != nil {
		t.Fatal(err)
	}
	c.waitForServers(c.nodes, c.serversWith()...)
	if c.leader() == old {
		t.Error("the leader is the same")
	}
}

func TestNewAddressIsWrittenIntoTheConfiguration(t *testing.T) {
	needAddressChanges(t)
	t.Parallel()
	c := startCluster(t, 3, fastMembership)
	moved := c.others(c.leader())[0]
	was := moved.PeerAddr()
	moved.stop()
	index := c.leaderOf(c.others(moved)...).commit("meanwhile")
	moved.start() // at new ports
	if moved.PeerAddr() == was {
		t.Skip("the node got the same port again")
	}
	if err := moved.machine.WaitForIndex(testContext(t), index); err != nil {
		t.Fatalf("the node was not found: %v", err)
	}
	for _, n := range c.nodes {
		testutil.Eventually(t, testTimeout, func() error {
			s, _ := serverIn(n.servers(), raft.ServerID(moved.RaftID()))
			if at := serverOf(s); at.PeerAddr != moved.PeerAddr() || s.Suffrage != raft.Voter {
				return fmt.Errorf("%s has a %s at %s, want a voter at %s", n.config.Name, s.Suffrage, at.PeerAddr, moved.PeerAddr())
			}
			return nil
		})
	}
}

// Raft v1.8.0 has a harmless data race when the address of a server changes: updateLastAppended in replication.go reads the
// id without a lock. The race detector would blame any test that runs at that moment. So with the race detector, test nodes
// never write a new address, and tests that need one run without it. The Makefile names them.
func needAddressChanges(t *testing.T) {
	t.Helper()
	if raceDetector {
		t.Skip("Raft has a data race here; make test also runs this test without the race detector")
	}
}

func TestNewNameIsWrittenIntoTheConfiguration(t *testing.T) {
	needAddressChanges(t)
	t.Parallel()
	c := startCluster(t, 3, fastMembership)
	a, b := c.others(c.leader())[0], c.others(c.leader())[1]
	a.restartAs("renamed")
	c.waitForServers(c.nodes, c.serversWith()...)
	aName, bName := b.config.Name, a.config.Name
	a.restartAs(aName)
	b.restartAs(bName)
	for n, want := range map[*testNode]string{a: aName, b: bName} {
		testutil.Eventually(t, testTimeout, func() error {
			s, _ := serverIn(c.leader().servers(), raft.ServerID(n.RaftID()))
			if got := serverOf(s).Name; got != want {
				return fmt.Errorf("after the nodes have swapped their names, %s still has the name %s", want, got)
			}
			return nil
		})
	}
}

// restartAs restarts a node with another name, and waits until it follows a leader.
func (n *testNode) restartAs(name string) {
	n.t.Helper()
	n.keepPorts().stop()
	n.config.Name = name
	n.start()
	testutil.Eventually(n.t, testTimeout, func() error {
		if leader, _ := n.Leader(); leader == "" {
			return fmt.Errorf("%s has no leader", name)
		}
		return nil
	})
}

func TestContactsMeasureTheTimeSinceTheLastContact(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c contacts
		c.seen("early")
		if silent, ever := c.silentFor("early", 1); silent != 0 || ever {
			t.Errorf("before the first term: %s, %v", silent, ever)
		}
		c.begin(1)
		time.Sleep(time.Minute)
		if silent, ever := c.silentFor("never", 1); silent != time.Minute || ever {
			t.Errorf("without a contact: %s, %v", silent, ever)
		}
		c.answered("a", status{Name: "n1"})
		c.seen("b")
		time.Sleep(time.Second)
		for _, id := range []string{"a", "b"} {
			if silent, ever := c.silentFor("a", 1); silent != time.Second || !ever {
				t.Errorf("%s: %s, %v", id, silent, ever)
			}
		}
		if last, ok := c.lastStatus("a"); !ok || last.Name != "n1" || last.age() != time.Second {
			t.Errorf("the last status: %+v, %v", last, ok)
		}
		if _, ok := c.lastStatus("b"); ok {
			t.Error("a contact by gossip counts as an answer")
		}
	})
}

func TestContactsStartAnewInEachTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c contacts
		c.begin(1)
		c.answered("a", status{})
		time.Sleep(time.Hour)
		if silent, _ := c.silentFor("a", 2); silent != 0 {
			t.Errorf("before the next term has begun: %s", silent)
		}
		c.begin(2)
		time.Sleep(time.Second)
		if silent, ever := c.silentFor("a", 2); silent != time.Second || ever {
			t.Errorf("%s, %v", silent, ever)
		}
		if _, ok := c.lastStatus("a"); ok {
			t.Error("a status from an earlier term counts")
		}
	})
}

// supporting sets the command version of a node.
func supporting(version int) func(*Config) {
	return func(c *Config) { c.CommandVersion = version }
}

// waitForCommands waits until all nodes support a command version.
func (c *testCluster) waitForCommands(want int) {
	c.t.Helper()
	testutil.Eventually(c.t, testTimeout, func() error {
		if got := c.leader().SupportedCommands(); got != want {
			return fmt.Errorf("all nodes support command version %d, want %d", got, want)
		}
		return nil
	})
}

func TestAutopilotCanOnlyPromoteServers(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)
	leader := c.leader()
	lock := func() error { return leader.lockServers(t.Context()) }
	r := autopilotRaft{leader.raft, leader.Member, func(f raft.Future) error { return f.Error() }, lock}
	if r.RemoveServer(raft.ServerID(leader.RaftID()), 0, 0).Error() == nil {
		t.Error("autopilot can remove a server")
	}
	if r.AddVoter("gone", "n9/gone@127.0.0.1:1", 0, 0).Error() == nil || len(leader.servers()) != 1 {
		t.Error("autopilot can add a server")
	}
}
