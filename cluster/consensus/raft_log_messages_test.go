package consensus

import (
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
)

func TestRaftLogger(t *testing.T) {
	t.Parallel()
	logs := &logRecorder{}
	log := raftLogger(logs.log().With("part", "raft"))
	log.Error("failed to take snapshot", "error", "no space")
	log.Warn("heartbeat timeout reached, starting election")
	log.Warn("something new")
	log.Info("entering follower state", "servers", hclog.Fmt("%d of %v", 2, []int{3}))
	for message, want := range map[string]string{
		"failed to take snapshot":   `level=ERROR msg="failed to take snapshot" part=raft error="no space"`,
		"heartbeat timeout reached": `level=DEBUG`, // is repeated
		"something new":             `level=WARN`,
		"entering follower state":   `level=DEBUG msg="entering follower state" part=raft servers="2 of [3]"`,
	} {
		if lines := logs.lines(message); len(lines) != 1 || !strings.Contains(lines[0], want) {
			t.Errorf("%q is logged as %q, want %v", message, lines, want)
		}
	}
}

func TestGossipLogger(t *testing.T) {
	t.Parallel()
	logs := &logRecorder{}
	g := newGossip(logs.log(), nil, "", nodeMeta{}, nil, nil)
	g.known["01ABC"] = gossipNode{nodeMeta: nodeMeta{Name: "n2"}, GossipAddr: "10.0.0.2:7302"}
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
		if lines := logs.lines("level=" + level + " msg=" + message); len(lines) != 1 {
			t.Errorf("%q is logged as %q, want one line at %s", message, logs.lines(message), level)
		}
	}
}
