package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/catalog"
)

func startOfMaintenance(host, reason string) HostMaintenanceChange {
	return HostMaintenanceChange{Host: host, Enabled: true, Reason: reason}
}

func changeHost(t *testing.T, m *Machine, index uint64, change HostMaintenanceChange) reply {
	t.Helper()
	data := encodeEntry(1, time.Unix(int64(index), 0), "leader", [][]byte{change.Encode()})
	return mustApply(t, m, &raft.Log{Index: index, Term: 1, Type: raft.LogCommand, Data: data})[0]
}

func wantHostMaintenances(t *testing.T, m *Machine, want ...*catalog.HostMaintenance) {
	t.Helper()
	if diff := cmp.Diff(want, slices.Collect(m.Catalog().State().HostMaintenances())); diff != "" {
		t.Fatalf("the hosts in maintenance (-want +got):\n%s", diff)
	}
	wantConsistent(t, m)
}

// withHostMaintenances adds records to a state without validating them.
func withHostMaintenances(t testing.TB, state store.State, all ...catalog.HostMaintenance) store.State {
	txn := state.Registry.Txn()
	for _, m := range all {
		if err := txn.RestoreHostMaintenance(m); err != nil {
			t.Fatal(err)
		}
	}
	state.Registry = txn.Commit()
	return state
}

func TestInstancesFollowTheMaintenanceOfTheirHostAtItsIndex(t *testing.T) {
	m := newMachine()
	mustApply(t, m, entryOf(1, writeOf(registerOp("a", "1", "1"))))
	changeHost(t, m, 2, startOfMaintenance("10.0.0.1", "kernel"))
	changeHost(t, m, 3, startOfMaintenance("10.0.0.1", "disk"))
	changeHost(t, m, 4, startOfMaintenance("10.0.0.1", "disk"))
	wantHostMaintenances(t, m,
		&catalog.HostMaintenance{Host: "10.0.0.1", Reason: "disk", CreateIndex: 2, ModifyIndex: 3})
	if state := m.Catalog().State(); state.Len() != 1 || state.Service("a").Index() != 3 {
		t.Errorf("got %d instances and the service index %d, want 1 and 3", state.Len(), state.Service("a").Index())
	}

	changeHost(t, m, 5, HostMaintenanceChange{Host: "10.0.0.1"})
	wantHostMaintenances(t, m)
	got := historyLines(m, "a", "1")
	for _, want := range []string{
		"2 at 2s, term 1: healthy to maintenance, maintenance, 10.0.0.1, kernel",
		"5 at 5s, term 1: maintenance to healthy, maintenance, 10.0.0.1",
	} {
		if !slices.Contains(got, want) {
			t.Errorf("got the history %q, want the line %q", got, want)
		}
	}
}

func TestRetriedHostMaintenanceDoesNotUndoALaterChange(t *testing.T) {
	m, start := newMachine(), startOfMaintenance("10.0.0.1", "kernel")
	start.Key = "key"
	changeHost(t, m, 1, start)
	changeHost(t, m, 2, HostMaintenanceChange{Host: "10.0.0.1"})
	if got := changeHost(t, m, 3, start); got.err != nil || got.outcome.Index != 1 {
		t.Errorf("the retry has the result %+v, want the index 1", got)
	}
	wantHostMaintenances(t, m)
}

func TestRestoreReplacesTheHostsInMaintenance(t *testing.T) {
	source, m := newMachine(), newMachine()
	changeHost(t, source, 70, startOfMaintenance("10.0.0.1", "in the backup"))
	changeHost(t, m, 1, startOfMaintenance("10.0.0.2", "undone"))
	changes := m.Catalog().SubscribeAll()
	defer changes.Close()

	restored := apply(t, m, 2, stepsOf("r", backupOf(t, source), maxChunkSize)...)
	if restored.err != nil {
		t.Fatal(restored.err)
	}
	index := restored.outcome.Index
	wantHostMaintenances(t, m,
		&catalog.HostMaintenance{Host: "10.0.0.1", Reason: "in the backup", CreateIndex: index, ModifyIndex: index})
	if len(changes.C()) == 0 {
		t.Error("blocking queries were not notified of the restore")
	}
}

func TestLeaderAndRestoreRefuseAnInvalidHostMaintenance(t *testing.T) {
	for _, record := range []catalog.HostMaintenance{
		{Host: "Upper"},
		{Host: "a\x00b"},
		{Host: strings.Repeat("a", 257)},
		{Host: "a", Reason: "\x80"},
		{Host: "a", Reason: strings.Repeat("a", registry.MaxReasonBytes+1)},
	} {
		m := newMachine()
		_, _, err := m.CheckCommand(startOfMaintenance(record.Host, record.Reason).Encode())
		if !errors.Is(err, registry.ErrInvalid) {
			t.Errorf("the command for %+v has the error %v, want that it is invalid", record, err)
		}
		backup := backupOf(t, NewMachine(withHostMaintenances(t, store.NewState(), record), m.clusterID))
		if _, err := Inspect(bytes.NewReader(backup)); !errors.Is(err, registry.ErrInvalid) {
			t.Errorf("the backup with %+v has the error %v, want that it is invalid", record, err)
		}
	}
}

func TestNumberOfHostsInMaintenanceIsLimited(t *testing.T) {
	var all []catalog.HostMaintenance
	for n := range catalog.MaxHostMaintenances {
		all = append(all, catalog.HostMaintenance{Host: fmt.Sprint("host", n)})
	}
	m := NewMachine(withHostMaintenances(t, store.NewState(), all...), newMachine().clusterID)
	if err := changeHost(t, m, 1, startOfMaintenance("more", "")).err; !errors.Is(err, registry.ErrInvalid) {
		t.Errorf("one more host has the error %v, want that it is refused", err)
	}
	for n, change := range []HostMaintenanceChange{
		startOfMaintenance("host0", "another reason"), {Host: "host1"}, startOfMaintenance("more", ""),
	} {
		if err := changeHost(t, m, uint64(2+n), change).err; err != nil {
			t.Errorf("%+v: %v", change, err)
		}
	}
}

func TestFullRegistryTakesAHostMaintenanceWithAShortReason(t *testing.T) {
	m, long := newMachine(), strings.Repeat("a", shortText+1)
	m.SetCapacity(100)
	changeHost(t, m, 1, startOfMaintenance("10.0.0.1", long)) // It fills the registry.
	if err := m.CheckCapacity(startOfMaintenance("10.0.0.2", long)); !errors.Is(err, fault.ErrOverloaded) {
		t.Errorf("a long reason has the error %v, want that the registry is full", err)
	}
	if err := m.CheckCapacity(startOfMaintenance("10.0.0.2", "kernel")); err != nil {
		t.Errorf("a short reason has the error %v, want none", err)
	}

	changeHost(t, m, 2, HostMaintenanceChange{Host: "10.0.0.1"})
	if size := m.Catalog().State().Size(); size != 0 {
		t.Errorf("the empty registry has %d bytes, want 0", size)
	}
}
