package main

import (
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/store"
)

func TestClusterEvents(t *testing.T) {
	m := newLog(t).Join("n1", "")
	events, err := m.Machine.EncodeEvents(nil,
		store.ClusterEvent{Type: store.NodeStopped, Node: "n3", Version: "v1"},
		store.ClusterEvent{Type: store.LeaderElected, Node: "n2", Cause: store.CauseLost, PreviousLeader: "n1"},
		store.ClusterEvent{
			Type: store.NodeStarted, Node: "n1", Cause: store.CauseAfterCrash, Version: "v2", PreviousVersion: "v1", LastSeen: time.Now(),
		},
	)
	if err != nil {
		t.Fatal(err)
	}
	m.Machine.Apply(&raft.Log{Index: 1, Term: 8, Data: m.Machine.EncodeEntry(fsm.CommandVersion, "n2", [][]byte{events})})
	addr := serveNode(t, m).URL
	r := run(t, addr, "cluster events --since 12h --limit 3").wantSuccess()
	for _, want := range []string{
		"1 election, 1 start of nodes, 1 after a crash\n",
		"n1    started with version v2 instead of v1; it had crashed or was killed, and last ran at ",
		"n2    became the leader in term 8: the leader n1 was lost\n",
		"n3    stopped; version v1\n",
	} {
		if !strings.Contains(r.stdout, want) {
			t.Errorf("%q is missing in\n%s", want, r.stdout)
		}
	}
	run(t, addr, "cluster events --since yesterday").wantError(exitUsage, "since")
	run(t, addr, "cluster events --since 1h --until 2h").wantError(exitUsage, "is before since")
}

func TestDescribeEvent(t *testing.T) {
	at := time.Date(2026, 9, 21, 2, 50, 31, 0, time.Local)
	for want, event := range map[string]api.ClusterEvent{
		"lost its vote":                    {Type: "lost_vote"},
		"has not responded to this leader": {Type: "node_unreachable"},
		"v1 at 2026-09-21 02:50:31":        {Type: "node_started", Version: "v1", StartedAt: at, Time: at.Add(time.Hour)},
	} {
		if got := describeEvent(event); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
