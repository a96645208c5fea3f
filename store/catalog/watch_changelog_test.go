package catalog_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil/sample"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/memlimit"
)

// describe formats diffs: each ID with the indexes of the previous versions, the newest first, and of the new one.
func describe(diffs []catalog.InstanceDiff) string {
	var all []string
	for _, d := range diffs {
		var text strings.Builder
		text.WriteString(d.ID)
		for _, old := range d.Previous {
			text.WriteString(fmt.Sprintf(" <%d", old.ModifyIndex))
		}
		if d.New != nil {
			text.WriteString(fmt.Sprintf(" =%d", d.New.ModifyIndex))
		}
		all = append(all, text.String())
	}
	return strings.Join(all, ", ")
}

func wantDiff(t *testing.T, s *catalog.Service, index uint64, want string) {
	t.Helper()
	got, known := s.DiffSince(index)
	if known != (want != "unknown") || (known && describe(got) != want) {
		t.Errorf("since %d: got %q, %t, want %q", index, describe(got), known, want)
	}
	if _, ok := s.IndexAt(index); ok != known {
		t.Errorf("DiffSince(%d) returned %t, IndexAt %t; want the same", index, known, ok)
	}
}

func TestDiffSince(t *testing.T) {
	status := func(output string) operation.Operation {
		unhealthy := registry.Report{Status: registry.Unhealthy, Output: output}
		return operation.ReportHealth{Service: "a", ID: "2", Report: unhealthy}
	}
	a := stateAfter(t,
		sample.Register(sample.Named("a", "1")),                                                           // 1
		sample.Register(sample.Named("a", "2")),                                                           // 2
		operation.SetMaintenance{Service: "a", ID: "1", Maintenance: registry.Maintenance{Enabled: true}}, // 3
		status(""),             // 4
		status("output alone"), // 5, not visible
		operation.Deregister{Service: "a", ID: "1"}, // 6
		sample.Register(sample.Named("a", "1")),     // 7
		operation.Deregister{Service: "a", ID: "2"}, // 8
		sample.Register(sample.Named("b", "1")),     // 9
	).Service("a")
	for index, want := range map[uint64]string{
		0: "1 <3 <1 =7, 2 <4 <2",
		2: "1 <3 <1 =7, 2 <4 <2",
		3: "1 <3 =7, 2 <4 <2",
		5: "1 <3 =7, 2 <4",
		6: "1 =7, 2 <4",
		7: "2 <4",
		8: "", 100: "",
	} {
		wantDiff(t, a, index, want)
	}
	for index, want := range map[uint64]uint64{0: 0, 1: 1, 5: 4, 6: 6, 7: 7, 100: 8} {
		if got, _ := a.IndexAt(index); got != want {
			t.Errorf("IndexAt(%d) = %d, want %d", index, got, want)
		}
	}
}

func TestChangedSinceIgnoresOutputs(t *testing.T) {
	s := stateAfter(t,
		sample.Register(sample.Instance()),
		sample.Report("", registry.Unhealthy, "refused"),
		sample.Register(sample.Named("a", "1")),
		sample.Report("", registry.Unhealthy, "timed out"),
	)
	if got := s.ChangedSince(2); len(got) != 1 || got[0].Name() != "a" {
		t.Errorf("got %d services, want a", len(got))
	}
}

func TestOldChangesAreForgotten(t *testing.T) {
	const changes = 100
	s, i := catalog.NewState(), sample.Named("a", "1")
	for port := range changes {
		i.Port = port + 1
		s, _ = apply(t, s, sample.Register(i))
	}
	for index := uint64(1); index < changes; index++ {
		diffs, known := s.Service("a").DiffSince(index)
		if (known && len(diffs[0].Previous) != int(changes-index)) || (!known && index >= changes-32) {
			t.Errorf("since %d: got %s, %t; want all versions for the last 32 changes at least", index,
				describe(diffs), known)
		}
	}
	if _, known := s.Service("a").DiffSince(1); known {
		t.Error("the change log has all changes")
	}
}

func TestTombstone(t *testing.T) {
	s := stateAfter(t,
		sample.Register(sample.Named("a", "1")),
		sample.Register(sample.Named("a", "2")),
		operation.Deregister{Service: "a", ID: "1"},
		operation.Deregister{Service: "a", ID: "2"},
	)
	a := s.Tombstone("a")
	if s.Service("a") != nil || a == nil || a.Len() != 0 || a.Index() != 4 || a.Healthy() != 0 ||
		s.ChangeLogFloor() != 0 {
		t.Fatalf("got %+v; want an empty tombstone at index 4", a)
	}
	wantDiff(t, a, 1, "1 <1, 2 <2")

	s, _ = apply(t, s, sample.Register(sample.Named("a", "2")))
	wantDiff(t, s.Service("a"), 1, "1 <1, 2 <2 =5")
	if s.Tombstone("a") != nil || s.Tombstone("b") != nil {
		t.Error("got a tombstone of a service that exists, or never did")
	}
}

func TestChangeLogBeginsAtRestore(t *testing.T) {
	txn := catalog.NewState().Txn()
	for service, index := range map[string]uint64{"a": 10, "b": 20} {
		i := sample.Named(service, "1")
		i.ModifyIndex = index
		txn.Restore(&i)
	}
	txn.RestoreServiceIndex("a", 12)
	txn.FinishRestore(30)
	s := txn.Commit()
	if s.Index() != 30 || s.ChangeLogFloor() != 30 {
		t.Errorf("got index %d, floor %d; want 30 for both", s.Index(), s.ChangeLogFloor())
	}
	wantDiff(t, s.Service("a"), 11, "unknown")
	wantDiff(t, s.Service("a"), 12, "")
	wantDiff(t, s.Service("b"), 15, "unknown")

	s, _ = apply(t, s, sample.Register(sample.Named("c", "1")))
	s, _ = apply(t, s, operation.Deregister{Service: "b", ID: "1"})
	wantDiff(t, s.Service("a"), 11, "unknown")
	wantDiff(t, s.Tombstone("b"), 19, "unknown")
	wantDiff(t, s.Tombstone("b"), 20, "1 <20")
	wantDiff(t, s.Service("c"), 29, "unknown")
	wantDiff(t, s.Service("c"), 30, "1 =31")
}

func TestOldTombstonesAreRemoved(t *testing.T) {
	const services = 5_000
	s := catalog.NewState()
	for n := range services {
		name := fmt.Sprint("s", n)
		s, _ = apply(t, s, sample.Register(sample.Named(name, "1")))
		s, _ = apply(t, s, operation.Deregister{Service: name, ID: "1"})
	}
	floor, tombstones := s.ChangeLogFloor(), 0
	for n := range uint64(services) {
		exists := s.Tombstone(fmt.Sprint("s", n)) != nil
		if removed := 2*n + 2; exists != (removed > floor) {
			t.Fatalf("service %d was removed at %d, the floor is %d: tombstone %t; want the opposite", n, removed,
				floor, exists)
		}
		if exists {
			tombstones++
		}
	}
	if tombstones > catalog.MaxTombstones || tombstones < 2_000 || len(s.ChangedSince(floor)) != tombstones {
		t.Errorf("got %d tombstones, %d changed services; want the same, from 2000 to the limit",
			tombstones, len(s.ChangedSince(floor)))
	}
	s, _ = apply(t, s, sample.Register(sample.Named("s0", "1")))
	wantDiff(t, s.Service("s0"), floor-1, "unknown")
	wantDiff(t, s.Service("s0"), floor, "1 =10001")
}

func TestChangeLogIsLimited(t *testing.T) {
	const services, rounds = 1_500, 10
	s := catalog.NewState()
	applyToAll := func(operation func(service string) operation.Operation) {
		txn := s.Txn()
		for n := range services {
			if _, err := txn.Apply(s.Index()+uint64(n)+1, operation(fmt.Sprint(n))); err != nil {
				t.Fatal(err)
			}
		}
		s = txn.Commit()
	}
	for round := range rounds {
		applyToAll(func(service string) operation.Operation {
			return sample.Register(registry.Instance{Service: service, ID: "1", Port: round + 1})
		})
	}
	counted, changes, changedServices := s.ChangeLogSize()
	if counted != changes || changes > memlimit.ChangeLogs.Bytes(services) {
		t.Errorf("%d bytes counted, %d in the change log; want the same, within the limit", counted, changes)
	}
	newest := s.Service(fmt.Sprint(services - 1))
	if _, known := newest.DiffSince(newest.Index() - 1); !known {
		t.Error("the newest change is missing, want that only old ones are removed")
	}
	for service := range s.Services() {
		for round := range uint64(rounds) {
			diffs, known := service.DiffSince(service.Index() - round*services)
			if known && round > 0 && (len(diffs) != 1 || len(diffs[0].Previous) != int(round)) {
				t.Fatalf("service %s, %d changes back: got %q, want all of them or none", service.Name(), round,
					describe(diffs))
			}
		}
	}
	if changedServices > 2*max(services/2, catalog.MinChangedServices) {
		t.Errorf("%d changed services in the change log; want at most two generations", changedServices)
	}

	applyToAll(func(service string) operation.Operation { return operation.Deregister{Service: service, ID: "1"} })
	for n := range catalog.MaxTombstones {
		service := fmt.Sprint("t", n)
		s, _ = apply(t, s, sample.Register(sample.Named(service, "1")))
		s, _ = apply(t, s, operation.Deregister{Service: service, ID: "1"})
	}
	if counted, changes, _ := s.ChangeLogSize(); counted != changes {
		t.Errorf("after deregistrations, %d bytes counted, %d in the change log; want the same", counted, changes)
	}
}

// A service with one instance could otherwise take 64 times the memory of the instance.
func TestLargeInstancesHaveShortChangeLog(t *testing.T) {
	i := sample.Named("a", "1")
	i.Metadata = map[string]string{}
	for n := range 64 {
		i.Metadata[fmt.Sprint(n)] = strings.Repeat("x", 1_024)
	}
	s := catalog.NewState()
	for port := range 100 {
		i.Port = port + 1
		s, _ = apply(t, s, sample.Register(i))
	}
	if n := s.Service("a").ChangeLogLen(); n < 1 || n > 2 {
		t.Errorf("got %d changes in the change log; want 1 or 2", n)
	}
}

// event is one visible change.
type event struct {
	index       uint64
	service, id string
	old         *registry.Instance
}

// TestChangeLogMatchesLog applies random operations to a State, restores the State now and then, and compares its
// change log with a complete log. The change log may be shorter, but must not differ.
func TestChangeLogMatchesLog(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		state := catalog.NewState()
		var log []event
		for range rapid.IntRange(1, 80).Draw(t, "steps") {
			if rapid.IntRange(0, 30).Draw(t, "restore") == 0 {
				state = restored(state)
			}
			txn := state.Txn()
			index, done := state.Index(), 0
			for range rapid.IntRange(1, 3).Draw(t, "entries") {
				index += rapid.Uint64Range(1, 3).Draw(t, "ahead")
				_, _ = txn.Apply(index, rapid.SliceOfN(randomOperation(), 1, 4).Draw(t, "operations")...)
				for c := range txn.ChangesFrom(done) {
					done++
					if c.Visible() {
						log = append(log, event{index, c.Instance().Service, c.Instance().ID, c.Old})
					}
				}
			}
			txn.SetIndex(index)
			state = txn.Commit()
			checkChangeLog(t, state, log, rapid.Uint64Range(0, index+1).Draw(t, "position"))
		}
		for position := range state.Index() + 1 {
			checkChangeLog(t, state, log, position)
		}
	})
}

// checkChangeLog compares what the state knows about the changes after a position with the log.
func checkChangeLog(t *rapid.T, s *catalog.State, log []event, position uint64) {
	changed := map[string]map[string]*catalog.InstanceDiff{}
	last := map[string]uint64{}
	after := map[string]int{}
	for _, e := range slices.Backward(log) {
		if e.index <= position {
			last[e.service] = max(last[e.service], e.index)
			continue
		}
		after[e.service]++
		if changed[e.service] == nil {
			changed[e.service] = map[string]*catalog.InstanceDiff{}
		}
		d := changed[e.service][e.id]
		if d == nil {
			d = &catalog.InstanceDiff{ID: e.id}
			d.New, _ = s.Instance(e.service, e.id)
			changed[e.service][e.id] = d
		}
		if e.old != nil {
			d.Previous = append(d.Previous, e.old)
		}
	}
	var names []string
	for _, name := range []string{"a", "ab", "b"} {
		if changed[name] != nil {
			names = append(names, name)
		}
		service := s.Service(name)
		if service == nil {
			service = s.Tombstone(name)
		}
		if service == nil {
			if changed[name] != nil && position >= s.ChangeLogFloor() {
				t.Fatalf("service %q changed after %d, but is unknown", name, position)
			}
			continue
		}
		got, complete := service.DiffSince(position)
		from, known := service.IndexAt(position)
		switch {
		case known != complete:
			t.Fatalf("service %q since %d: DiffSince returned %t, IndexAt %t; want the same", name, position,
				complete, known)
		case !complete && position >= s.ChangeLogFloor() && after[name] <= 32:
			t.Fatalf("service %q since %d: %d changes are not in the change log", name, position, after[name])
		case !complete:
			continue
		}
		var want []catalog.InstanceDiff
		for _, id := range []string{"1", "10", "2", "a/b"} {
			if d := changed[name][id]; d != nil {
				want = append(want, *d)
			}
		}
		if describe(got) != describe(want) {
			t.Fatalf("service %q since %d: got %q, want %q", name, position, describe(got), describe(want))
		}
		if from > position || from < last[name] {
			t.Fatalf("service %q changed at %d, IndexAt returned %d for %d; want an index between the two",
				name, last[name], from, position)
		}
	}
	var got []string
	for _, service := range s.ChangedSince(position) {
		got = append(got, service.Name())
	}
	if position >= s.ChangeLogFloor() && !slices.Equal(got, names) {
		t.Fatalf("since %d, floor %d: services %q changed, want %q", position, s.ChangeLogFloor(), got, names)
	}
}
