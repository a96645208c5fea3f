package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil/sample"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/history"
)

func failedStart(id string, exit registry.Exit) RecordFailedStart {
	return RecordFailedStart{
		By:    codec.Client{Address: "10.0.0.2", Name: "ci", TokenID: "5d41402abc4b2a76"},
		Start: history.FailedStart{Service: "orders", ID: id, Version: "2", Address: "10.0.0.2", Exit: exit},
	}
}

// applyAll gives each command the next entry, and expects that all succeed.
func applyAll(t *testing.T, m *Machine, commands ...Command) {
	t.Helper()
	for _, c := range commands {
		if r := mustApply(t, m, entryOf(m.Applied()+1, c))[0]; r.err != nil {
			t.Fatalf("%+v: %v", c, r.err)
		}
	}
	wantConsistent(t, m)
}

// recordsOf returns the records of one type, the oldest first.
func recordsOf[R history.Record](m *Machine) (records []R) {
	for _, record := range slices.Backward(m.Records(history.Query{UpTo: math.MaxUint64, Limit: math.MaxInt}).Records) {
		if r, ok := record.(R); ok {
			records = append(records, r)
		}
	}
	return records
}

// throughSnapshot returns a machine that has installed the snapshot of another one.
func throughSnapshot(t *testing.T, m *Machine) *Machine {
	t.Helper()
	next := newMachine()
	if err := next.Restore(io.NopCloser(bytes.NewReader(stateBytes(t, m)))); err != nil {
		t.Fatal(err)
	}
	return next
}

func TestFailedStartLeavesTheInstanceOfAnotherProcessAlone(t *testing.T) {
	m := newMachine()
	applyAll(t, m, writeOf(registerOp("orders", "i1", "1")))
	before, _ := m.Catalog().State().Instance("orders", "i1")
	c := failedStart("i1", registry.Exit{Signal: "SIGSEGV"})
	applyAll(t, m, c)
	if after, _ := m.Catalog().State().Instance("orders", "i1"); !cmp.Equal(before, after) {
		t.Errorf("the instance is %+v, want %+v", after, before)
	}

	exit := &history.Exit{Exit: c.Start.Exit, Count: 1, First: 2e9}
	want := &history.Transition{
		Service: "orders", Index: 2, Term: 1, Time: 2e9, By: &c.By,
		ID: "i1", Version: "2", Address: "10.0.0.2", From: history.ConditionHealthy, To: history.ConditionHealthy,
		Cause: &history.Cause{Code: history.CauseStartFailed, Exit: exit},
	}
	if diff := cmp.Diff(want, m.History("orders", "i1", 2)[0], cmp.AllowUnexported(history.Header{})); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestRetriedFailedStartCountsOnce(t *testing.T) {
	m := newMachine()
	c := failedStart("i1", registry.Exit{Status: 3})
	for _, key := range []string{"k1", "k1", "k2", "k1", "", ""} {
		c.Key = key
		applyAll(t, m, c)
		m = throughSnapshot(t, m)
		if c.Idempotent() != (key != "") {
			t.Errorf("with the key %q, Idempotent returns %t", key, c.Idempotent())
		}
	}
	other := failedStart("i1", registry.Exit{Status: 4})
	other.Key = "k1"
	if err := mustApply(t, m, entryOf(7, other))[0].err; !errors.Is(err, fault.ErrConflict) {
		t.Errorf("another exit with the same key: got %v, want a refusal", err)
	}
	want := history.Exit{Exit: c.Start.Exit, Count: 4, First: 1e9}
	if all := recordsOf[*history.Transition](m); len(all) != 1 || *all[0].Cause.Exit != want {
		t.Errorf("got %d records, the first with %+v; want one with %+v", len(all), all[0].Cause.Exit, want)
	}
}

func TestRetriedNodeStartIsRecordedOnce(t *testing.T) {
	want := []history.NodeStart{
		{Node: "n1", Version: "0.1", At: 1},
		{Node: "n2", Version: "0.1", At: 1},
		{Node: "n1", Version: "0.2", At: 2, AfterCrash: true},
	}
	m := newMachine()
	for _, n := range []int{0, 0, 1, 0, 2, 1} {
		applyAll(t, m, RecordNodeStart{Start: want[n]})
		m = throughSnapshot(t, m)
	}
	var got []history.NodeStart
	for _, change := range recordsOf[*history.ClusterChange](m) {
		got = append(got, change.Start)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestLeaderRefusesInvalidRecordsOfStarts(t *testing.T) {
	long := strings.Repeat("a", 5000)
	check := func(c Command, field string) {
		t.Helper()
		_, _, err := newMachine().CheckCommand(c.Encode())
		sample.WantInvalid(t, err, field)
	}
	for field, edit := range map[string]func(*RecordFailedStart){
		"":            func(*RecordFailedStart) {},
		"service":     func(c *RecordFailedStart) { c.Start.Service = "" },
		"id":          func(c *RecordFailedStart) { c.Start.ID = "" },
		"address":     func(c *RecordFailedStart) { c.Start.Address = long },
		"version":     func(c *RecordFailedStart) { c.Start.Version = long },
		"exit.status": func(c *RecordFailedStart) { c.Start.Exit.Status = -1 },
		"exit.signal": func(c *RecordFailedStart) { c.Start.Exit.Signal = "killed" },
		"key":         func(c *RecordFailedStart) { c.Key = long },
		"by":          func(c *RecordFailedStart) { c.By.Name = long },
	} {
		c := failedStart("i1", registry.Exit{})
		edit(&c)
		check(c, field)
	}
	check(RecordNodeStart{Start: history.NodeStart{Node: "n1"}}, "")
	check(RecordNodeStart{Start: history.NodeStart{Node: long}}, "node")
	check(RecordNodeStart{Start: history.NodeStart{Node: "n1", Version: long}}, "node")
}

func wantFailovers(t *testing.T, m *Machine, want ...string) {
	t.Helper()
	var got []string
	for _, f := range recordsOf[*history.Failover](m) {
		line := fmt.Sprintf("%d: %s begins %v", f.Index, f.Service, f.Sites)
		if f.Ended {
			line = fmt.Sprintf("%d: %s ends %v since %d", f.Index, f.Service, f.Sites, f.Begin/1e9)
		}
		if f.RemoteOnly {
			line += ", remote only"
		}
		got = append(got, line)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("the failovers (-want +got):\n%s", diff)
	}
}

func TestFailoverLastsFromTheFirstCopyToTheLast(t *testing.T) {
	remove := func(id string) operation.Operation { return operation.Deregister{Service: "orders", ID: id} }
	west, east := registerOp("orders", copyFromWest, "1"), registerOp("orders", copyFromEast, "1")
	m := newMachine()
	applyAll(t, m,
		writeOf(registerOp("orders", "i1", "1")),
		writeOf(west, east, registerOp("search", copyFromWest, "1")),
		writeOf(remove(copyFromEast)),
		writeOf(remove(copyFromWest), east),                         // No reader sees the service without a copy.
		writeOf(reportOp(copyFromEast, "", registry.Unhealthy, "")), // 5
		writeOf(remove(copyFromEast)),
	)

	// A batch that fails records nothing, and the writes of one entry count one after the other.
	mustApply(t, m, entryOf(7, writeOf(west, reportOp("missing", "", registry.Healthy, ""))))
	mustApply(t, m, entryOf(8, writeOf(west), writeOf(east), writeOf(remove(copyFromWest), remove(copyFromEast))))
	wantFailovers(t, m,
		"2: orders begins [east west]", "2: search begins [west], remote only", "5: orders ends [east west] since 2",
		"8: orders begins [west]", "8: orders ends [east west] since 8")
}

func TestHostMaintenanceInterruptsAFailover(t *testing.T) {
	m := newMachine()
	applyAll(t, m,
		writeOf(registerOp("orders", "i1", "1"), registerOp("orders", copyFromWest, "1")),
		startOfMaintenance("10.0.0.1", "kernel"),
		HostMaintenanceChange{Host: "10.0.0.1"},
	)
	wantFailovers(t, m, "1: orders begins [west]", "2: orders ends [west] since 1", "3: orders begins [west]")
}

func TestRestoreBeginsAndEndsFailovers(t *testing.T) {
	source, m := newMachine(), newMachine()
	applyAll(t, source, writeOf(registerOp("search", copyFromEast, "1"), registerOp("stays", copyFromEast, "1")))
	applyAll(t, m, writeOf(registerOp("orders", copyFromWest, "1"), registerOp("stays", copyFromWest, "1")))
	if r := apply(t, m, 2, stepsOf("r", backupOf(t, source), maxChunkSize)...); r.err != nil {
		t.Fatal(r.err)
	}
	wantFailovers(t, m, "1: orders begins [west], remote only", "1: stays begins [west], remote only",
		"3: orders ends [west] since 1, remote only", "3: search begins [east], remote only")
	if all := recordsOf[*history.ClusterChange](m); len(all) != 1 || all[0].Action != history.ActionRestored {
		t.Errorf("got the records %+v of the cluster, want the restore", all)
	}

	// The restored state knows how many copies it has.
	applyAll(t, m, writeOf(operation.Deregister{Service: "stays", ID: copyFromEast}))
	if all := recordsOf[*history.Failover](m); len(all) != 5 || !all[4].Ended {
		t.Errorf("got %d records of failovers, want the end of another one", len(all))
	}
}
