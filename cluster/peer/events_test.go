package peer

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/store"
)

// eventTest records what successive leaders observe.
type eventTest struct {
	t        *testing.T
	recorded store.ClusterEvents
	observation
}

// want records the missing events, and compares them with lines of the form "type node cause".
func (e *eventTest) want(lines ...string) {
	e.t.Helper()
	var got []string
	missing := e.missingEvents(e.recorded)
	for i := range missing {
		missing[i].Term, missing[i].Index = e.term, e.recorded.Recorded()+1
		got = append(got, strings.TrimSpace(strings.Join([]string{missing[i].Type, missing[i].Node, missing[i].Cause}, " ")))
	}
	if diff := cmp.Diff(lines, got); diff != "" {
		e.t.Fatalf("events (-want +got):\n%s", diff)
	}
	e.recorded = e.recorded.Add(missing...)
	if again := e.missingEvents(e.recorded); len(again) > 0 {
		e.t.Fatalf("events are recorded twice: %+v", again)
	}
}

func (e *eventTest) elect(node string) {
	e.term++
	e.leader = Server{Name: node, RaftID: node}
}

func (e *eventTest) server(name string) *observedServer {
	i := slices.IndexFunc(e.servers, func(s observedServer) bool { return s.name == name })
	return &e.servers[i]
}

func TestMissingEvents(t *testing.T) {
	at := time.Unix(1_000_000, 0)
	e := &eventTest{t: t, observation: observation{removals: &removals{}}}
	for _, name := range []string{"n1", "n2", "n3"} {
		e.servers = append(e.servers, observedServer{id: raft.ServerID(name), name: name, voter: true})
	}
	e.elect("n1")
	e.want("leader_elected n1", "node_joined n1 formed", "node_joined n2 formed", "node_joined n3 formed")
	for i := range e.servers {
		e.servers[i].run = Run{StartedAt: at, Version: "v1"}
	}
	e.want("node_started n1 first_start", "node_started n2 first_start", "node_started n3 first_start")

	// The leader is lost.
	e.elect("n2")
	e.want("leader_elected n2 lost")
	e.server("n1").unresponsiveSince = at
	e.want("node_unreachable n1")
	if event, _ := e.recorded.Latest("n1", store.NodeUnreachable); !event.LastSeen.IsZero() {
		t.Errorf("n1 has never responded to this leader, but was last seen at %s", event.LastSeen)
	}
	e.elect("n3")
	e.transferNotice = transferNotice{Term: e.term - 1, Reason: "the node is stopping"}
	e.want("leader_elected n3 handed_over")
	e.server("n1").unresponsiveSince = time.Time{}
	e.want()
	e.server("n1").healthySince = at
	e.want("node_reachable n1")
	e.elect("n1")
	e.want("leader_elected n1 lost") // The transfer was that of an earlier term.

	// A crash, and an orderly stop.
	e.server("n2").run = Run{StartedAt: at.Add(1), Version: "v2", PreviousVersion: "v1", PreviousSeen: at}
	e.want("node_started n2 after_crash")
	e.recorded = e.recorded.Add(store.ClusterEvent{Type: store.NodeStopped, Node: "n2", RaftID: "n2", StartedAt: at.Add(1)})
	e.server("n2").unresponsiveSince = at
	e.want()
	e.server("n2").unresponsiveSince = time.Time{}
	e.server("n2").run = Run{StartedAt: at.Add(2), Version: "v2", PreviousSeen: at, PreviousStopped: true}
	e.want("node_started n2 after_stop")

	// A run ends before the leader has recorded its start. A later event of the start would hide the stop.
	e.recorded = e.recorded.Add(store.ClusterEvent{Type: store.NodeStopped, Node: "n2", RaftID: "n2", StartedAt: at.Add(3)})
	e.server("n2").run.StartedAt = at.Add(3)
	e.want()
	e.server("n2").run.StartedAt = at.Add(4)
	e.want("node_started n2 after_stop")

	// Changes of the members.
	e.servers = append(e.servers, observedServer{id: "n4", name: "n4"})
	e.want("node_joined n4")
	e.server("n4").voter = true
	e.want("became_voter n4")
	e.server("n3").voter, e.server("n4").voter = false, false
	e.want("lost_vote n3", "lost_vote n4")
	e.server("n3").voter = true
	e.want("became_voter n3")
	e.server("n3").run.StartedAt = at.Add(3)
	e.server("n3").name = "renamed"
	e.want("node_started renamed first_start")
	e.removals.add("n3", store.CauseOperator, "")
	e.servers = slices.DeleteFunc(e.servers, func(s observedServer) bool { return s.id == "n3" || s.id == "n4" })
	e.want("node_removed renamed operator", "node_removed n4")
	e.servers = append(e.servers, observedServer{id: "n4", name: "n4", voter: true})
	e.want("node_joined n4", "became_voter n4")
}
