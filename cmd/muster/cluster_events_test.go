package main

import (
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/node"
)

type adminWithEvents struct{ node.Admin }

func (adminWithEvents) Events() []api.ClusterEvent {
	now := time.Now()
	return []api.ClusterEvent{
		{Time: now, Type: api.EventStopped, Node: "n3", Version: "v1"},
		{Time: now, Type: api.EventElected, Node: "n2", Term: 8, Cause: api.CauseLost, PreviousLeader: "n1"},
		{
			Time: now, Type: api.EventStarted, Node: "n1", Cause: api.CauseAfterCrash, Version: "v2",
			PreviousVersion: "v1", LastSeen: now,
		},
	}
}

func TestClusterEvents(t *testing.T) {
	m := newLog(t).Join("n1", "", func(c *node.Config) { c.Admin = adminWithEvents{c.Admin} })
	addr := serveNode(t, m).URL
	r := run(t, addr, "cluster events --since 12h --limit 3").wantSuccess()
	for _, want := range []string{
		"1 election, 1 node start (1 after a crash)\n",
		"n1    started with version v2 (previously v1) after an unexpected shutdown (last seen at ",
		"n2    became the leader in term 8: previous leader n1 failed or lost quorum\n",
		"n3    stopped while running version v1\n",
	} {
		if !strings.Contains(r.stdout, want) {
			t.Errorf("%q is missing in\n%s", want, r.stdout)
		}
	}
	run(t, addr, "cluster events --since yesterday").wantError(exitUsage, "since")
	run(t, addr, "cluster events --since 1h --until 2h").wantError(exitUsage, "earlier than since")
}

func TestDescribeEvent(t *testing.T) {
	at := time.Date(2026, 9, 21, 2, 50, 31, 0, time.Local)
	for want, event := range map[string]api.ClusterEvent{
		"demoted to non-voter":                  {Type: "lost_vote"},
		"is unreachable: refused":               {Type: "node_unreachable", Reason: "refused"},
		"last responded at 2026-09-21 02:50:31": {Type: "node_unreachable", LastSeen: at},
	} {
		addr := serveJSON(t, api.ClusterEventList{Events: []api.ClusterEvent{event}})
		if got := run(t, addr, "cluster events").wantSuccess().stdout; !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
