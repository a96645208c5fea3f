package fsm

import (
	"errors"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/store"
)

func TestClusterEventsAreRecordedOnce(t *testing.T) {
	m := newMachine()
	elected := store.ClusterEvent{Type: store.LeaderElected, Node: "n1", RaftID: "r1"}
	none := uint64(0)
	if got := mustApply(t, m, eventsEntry(t, 51, &none, elected))[0]; got.err != nil || got.outcome.Index != 51 {
		t.Errorf("the first command returned %+v; want index 51", got)
	}
	// The leader has not received the result, and sends the event again.
	if got := mustApply(t, m, eventsEntry(t, 52, &none, elected))[0]; !errors.Is(got.err, fault.ErrConflict) {
		t.Errorf("the repeated command returned %+v; want ErrConflict", got)
	}
	mustApply(t, m, eventsEntry(t, 53, nil, store.ClusterEvent{Type: store.NodeStopped, Node: "n2"}))
	wantConsistent(t, m)
	want := []store.ClusterEvent{
		{Type: store.LeaderElected, Node: "n1", RaftID: "r1", Index: 51, Term: 2, Time: time.Unix(51, 0).UTC()},
		{Type: store.NodeStopped, Node: "n2", Index: 53, Term: 2, Time: time.Unix(53, 0).UTC()},
	}
	if diff := cmp.Diff(want, m.ClusterEvents().All()); diff != "" {
		t.Errorf("events (-want +got):\n%s", diff)
	}
}

func TestRestoreKeepsClusterEvents(t *testing.T) {
	source, m := populated(t, 1, 3), newMachine()
	mustApply(t, source, eventsEntry(t, 10, nil, store.ClusterEvent{Type: store.NodeStarted, Node: "of another cluster"}))
	mustApply(t, m, eventsEntry(t, 1, nil, store.ClusterEvent{Type: store.NodeStarted, Node: "n1"}))
	if got := apply(t, m, 2, stepsOf("r", backupOf(t, source), 1000)...); got.err != nil {
		t.Fatal(got.err)
	}
	wantConsistent(t, m)
	events := m.ClusterEvents().All()
	if len(events) != 2 || events[0].Node != "n1" || events[1].Type != store.Restored || events[1].Index != m.Applied() {
		t.Errorf("after the restore, the events are %+v; want the start of n1 and the restore", events)
	}
}

func TestInvalidClusterEventsAreRefused(t *testing.T) {
	m := newMachine()
	if _, err := m.EncodeEvents(nil); err == nil {
		t.Error("a command without events")
	}
	valid, err := m.EncodeEvents(nil, store.ClusterEvent{Type: store.Restored})
	if err != nil {
		t.Fatal(err)
	}
	if keys, version, err := m.CheckCommand(valid); err != nil || len(keys) > 0 || version != 1 {
		t.Errorf("the command has the keys %q and version %d, error %v; want no keys and version 1", keys, version, err)
	}
	for _, invalid := range [][]byte{
		encodeCommand(kindClusterEvents, []byte(`{"events":[{}]}`)),
		encodeCommand(kindClusterEvents, []byte(`{`)),
		append(writeOf().Encode(), valid...),
		append(restoreStep{id: "r", kind: stepChunk, data: []byte("x")}.Encode(), valid...),
	} {
		if _, _, err := m.CheckCommand(invalid); err == nil {
			t.Errorf("%q is accepted as a command", invalid)
		}
	}
}
