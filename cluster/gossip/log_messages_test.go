package gossip

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/clustertest"
)

func TestGossipLogger(t *testing.T) {
	t.Parallel()
	logs := &clustertest.Logs{}
	g, _ := New(Config{}, peer.Info{RaftID: "self"}, nil, logs.Logger())
	g.known["01ABC"] = knownNode{Name: "n2", GossipAddr: "10.0.0.2:7302"}
	log := gossipLogger(g)
	log.Print("[ERR] memberlist: first")
	log.Print("[WARN] memberlist: second")
	log.Print("[DEBUG] memberlist: third")
	log.Print("fourth")
	log.Print("[ERR] memberlist: Rejected node 01ABC")
	log.Print("[WARN] memberlist: Refuting a dead message (from: 01ABC)")
	for message, level := range map[string]string{
		"first": "WARN", "second": "WARN", "third": "DEBUG", "fourth": "DEBUG",
		`"Rejected node n2"`: "WARN", `"Refuting a dead message (from: n2)"`: "DEBUG",
	} {
		if lines := logs.Lines("level=" + level + " msg=" + message); len(lines) != 1 {
			t.Errorf("%q is logged as %q, want one line at %s", message, logs.Lines(message), level)
		}
	}
}

func TestMemberlistStillHasTheRepeatedMessages(t *testing.T) {
	t.Parallel()
	source := testutil.PackageSource(t, "github.com/hashicorp/memberlist")
	for _, message := range repeatedGossipMessages {
		if message != errNotMember.Error() && !strings.Contains(source, message) {
			t.Errorf("memberlist has no message %q, want only its current messages in the list", message)
		}
	}
}
