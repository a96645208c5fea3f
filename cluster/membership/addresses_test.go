package membership

import (
	"fmt"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/testutil"
)

func TestServerAddressRoundTrip(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		want := Server{
			Name:     rapid.StringMatching(`[A-Za-z0-9._-]{1,20}`).Draw(t, "name"),
			RaftID:   rapid.StringMatching(`[0-9A-Z]{26}`).Draw(t, "id"),
			PeerAddr: rapid.SampledFrom([]string{"127.0.0.1:7301", "[::1]:7301", "n1.example:0"}).Draw(t, "peer"),

			CommandVersion: rapid.IntRange(0, 300).Draw(t, "commands"),
		}
		if validateName(want.Name) != nil {
			t.Fatalf("%q is no valid name", want.Name)
		}
		if got := parseServer(want.String()); got != want {
			t.Fatalf("%s was parsed as %+v, want %+v", want, got, want)
		}
	})
}

func TestParseServerWithoutAName(t *testing.T) {
	t.Parallel()
	if got := parseServer("127.0.0.1:7301"); got != (Server{PeerAddr: "127.0.0.1:7301"}) {
		t.Errorf("parsed as %+v, want only the address", got)
	}
}

func TestInvalidNamesAreRejected(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"", "a/b", "a@b"} {
		if err := validateName(name); err == nil || !strings.Contains(err.Error(), "name") {
			t.Errorf("%q: %v, want an error about the name", name, err)
		}
	}
}

// Raft v1.8.0 has a harmless data race when the address of a server changes: updateLastAppended in replication.go reads the
// id without a lock. The race detector would blame any test that runs at that moment. So with the race detector, test nodes
// never write a new address, and tests that need one run without it.
func needAddressChanges(t *testing.T) {
	t.Helper()
	if testutil.RaceDetector {
		t.Skip("Raft has a data race here; make test runs this test without the race detector")
	}
}

func TestNewAddressIsWrittenIntoTheConfiguration(t *testing.T) {
	needAddressChanges(t)
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		moved := c.others(c.leader())[0]
		moved.stop()
		index := c.leaderOf(c.others(moved)...).commit("meanwhile")
		moved.move().start()
		if err := moved.machine.WaitForIndex(testContext(t), index); err != nil {
			t.Fatalf("the node was not found: %v", err)
		}
		for _, n := range c.nodes {
			testutil.Eventually(t, testTimeout, func() error {
				s, _ := serverIn(n.raft.servers(), raft.ServerID(moved.RaftID()))
				if at := serverOf(s); at.PeerAddr != moved.PeerAddr() || s.Suffrage != raft.Voter {
					return fmt.Errorf("%s has a %s at %s, want a voter at %s", n.config.Name, s.Suffrage, at.PeerAddr, moved.PeerAddr())
				}
				return nil
			})
		}
	})
}

func TestNewNameIsWrittenIntoTheConfiguration(t *testing.T) {
	needAddressChanges(t)
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		a, b := c.others(c.leader())[0], c.others(c.leader())[1]
		a.restartAs("renamed")
		c.waitForServers(c.nodes, c.serversWith()...)
		aName, bName := b.config.Name, a.config.Name
		a.restartAs(aName)
		b.restartAs(bName)
		for n, want := range map[*testNode]string{a: aName, b: bName} {
			testutil.Eventually(t, testTimeout, func() error {
				s, _ := serverIn(c.leader().raft.servers(), raft.ServerID(n.RaftID()))
				if got := serverOf(s).Name; got != want {
					return fmt.Errorf("after the nodes have swapped their names, %s still has the name %s", want, got)
				}
				return nil
			})
		}
	})
}
