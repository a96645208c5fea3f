package membership

import (
	"bytes"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/cluster/peer"
)

// healthyView returns the members r0, r1, ... with the names n0, n1, ... The voters come first, and r0 is the leader.
func healthyView(voters, nonvoters int) (view peer.View) {
	links := map[string]string{}
	for i := range voters + nonvoters {
		info := peer.Info{RaftID: fmt.Sprint("r", i), Name: fmt.Sprint("n", i), PeerAddr: "old:1"}
		status := peer.Status{
			Info: info, Links: links, Term: 1, Leader: "r0", Current: true,
		}
		view = append(view, peer.Entry{Member: info.Member(), Status: status, RespondedAt: time.Now()})
		view[i].Voter, links[info.RaftID] = i < voters, ""
	}
	view[0].Status.State = api.StateLeader
	return view
}

func failing(position int, d time.Duration) func(peer.View) {
	return func(v peer.View) {
		v[position].Err, v[position].FailingFor, v[position].RespondedAt = peer.ErrUnreachable, d, time.Now().Add(-d)
	}
}

func TestPlannerChoosesTheNextChange(t *testing.T) {
	t.Parallel()
	type edits = []func(peer.View)
	named := func(position int, name string) func(peer.View) {
		return func(v peer.View) { v[position].Name, v[position].Status.Name = name, name }
	}
	renamed := func(position int, name string) func(peer.View) {
		return func(v peer.View) { v[position].Status.Name = name }
	}
	replica := func(v peer.View) { v[3].Status.NonVoter = true }
	behind := func(v peer.View) { v[3].Status.Current = false }
	diskFull := func(v peer.View) { v[3].Status.Problem = "the disk is full" }
	blocked := func(v peer.View) { v[3].Status.Links = map[string]string{"r0": "", "r1": "", "r2": "refused"} }
	moved := func(v peer.View) { v[1].Status.PeerAddr, v[1].Status.CommandVersion = "new:1", 2 }
	for _, c := range []struct {
		name              string
		voters, nonvoters int
		edits             edits
		want              string
	}{
		{"nothing to do", 3, 0, nil, ""},
		{"a new node", 3, 1, nil, "AddVoter n3/r3/0@old:1"},
		{"a read replica", 3, 1, edits{replica}, ""},
		{"a new node is behind", 3, 1, edits{behind}, ""},
		{"a new node has a problem", 3, 1, edits{diskFull}, ""},
		{"a new node can't connect to a voter", 3, 1, edits{blocked}, ""},
		{"a voter has just failed", 3, 1, edits{failing(1, replaceAfter-1)}, ""},
		{"the demotion comes first", 3, 1, edits{failing(1, replaceAfter)}, "DemoteVoter n1/r1/0@old:1"},
		{"the replacement is behind", 3, 1, edits{failing(1, replaceAfter), behind}, ""},
		{"one of four is not dead yet", 4, 0, edits{failing(1, time.Hour-1)}, ""},
		{"one of four is dead", 4, 0, edits{failing(1, time.Hour)}, "DemoteVoter n1/r1/0@old:1"},
		{"one of three is dead", 3, 0, edits{failing(1, time.Hour)}, ""},
		{"a dead nonvoter stays", 3, 1, edits{failing(3, time.Hour)}, ""},
		{"a voter has the name of a new node", 3, 1, edits{named(3, "n1")}, ""},
		{"an earlier nonvoter has the name", 3, 2, edits{named(4, "n3"), behind}, ""},
		{"a later nonvoter has the name", 3, 2, edits{named(4, "n3")}, "AddVoter n3/r3/0@old:1"},
		{"replaced by a voter", 3, 1, edits{named(3, "n1"), failing(3, replaceAfter)}, "RemoveServer n1/r3/0@old:1"},
		{
			"replaced by a replica", 3, 2, edits{replica, named(4, "n3"), failing(4, replaceAfter)},
			"RemoveServer n3/r4/0@old:1",
		},
		{"the replacement has no vote yet", 3, 2, edits{behind, named(4, "n3"), failing(4, replaceAfter)}, ""},
		{"the replacement has failed", 3, 1, edits{named(3, "n1"), failing(3, replaceAfter), failing(1, 0)}, ""},
		{"a new address and version", 3, 0, edits{moved}, "AddNonvoter n1/r1/2@new:1"},
		{"a node has moved and failed", 3, 0, edits{moved, failing(1, 0)}, ""},
		{"the new name is taken", 3, 0, edits{renamed(1, "n2")}, ""},
		{"names are swapped", 3, 0, edits{renamed(1, "n2"), renamed(2, "n1")}, "AddNonvoter n2/r1/0@old:1"},
	} {
		view, p, got := healthyView(c.voters, c.nonvoters), planner{deadAfter: time.Hour}, ""
		for _, edit := range c.edits {
			edit(view)
		}
		if next, ok := p.next(view); ok {
			got = fmt.Sprintf("%s %s", next.command, next.member.RaftAddress())
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestPlannerWaitsUntilTheReasonForAChangeHasLasted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, moved := planner{stabilization: 2 * time.Second, addressSettling: 5 * time.Second}, healthyView(3, 0)
		moved[1].Status.PeerAddr = "new:1"
		for delay, view := range map[time.Duration]peer.View{
			p.stabilization: healthyView(3, 1), p.addressSettling: moved,
		} {
			p.next(view)
			time.Sleep(time.Second)
			p.next(healthyView(3, 0)) // The time starts again.
			for waited := time.Duration(0); waited <= delay; waited += time.Second {
				if _, due := p.next(view); due != (waited == delay) {
					t.Errorf("after %s of %s, the change is due: %t", waited, delay, due)
				}
				time.Sleep(time.Second)
			}
		}
	})
}

func TestChangesOfTheLeaderAreLoggedAtEveryLevel(t *testing.T) {
	var log bytes.Buffer
	m := Manager{
		Identity: &Identity{log: slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelError}))},
	}
	for _, command := range []raft.ConfigurationChangeCommand{
		raft.AddVoter, raft.DemoteVoter, raft.RemoveServer, raft.AddNonvoter,
	} {
		m.logChange(change{command: command}, nil)
	}
	if got := strings.Count(log.String(), "by=leader"); got != 4 {
		t.Errorf("got %d lines, want 4:\n%s", got, &log)
	}
}
