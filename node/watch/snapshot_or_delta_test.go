package watch_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/node/watch"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// apply applies operations to a state, each at its own index.
func apply(t testing.TB, s *catalog.State, operations ...operation.Operation) *catalog.State {
	t.Helper()
	edit := s.Txn()
	for n, op := range operations {
		if _, err := edit.Apply(s.Index()+uint64(n)+1, op); err != nil {
			t.Fatal(err)
		}
	}
	return edit.Commit()
}

func register(service, id string, tags ...string) operation.Operation {
	i := registry.Instance{Service: service, ID: id, Address: "10.0.0.7", Port: 80, Tags: tags}
	return operation.Register{Instance: i.Normalize()}
}

func deregister(service, id string) operation.Operation {
	return operation.Deregister{Service: service, ID: id}
}

func report(service, id string, status registry.Status, output string) operation.Operation {
	return operation.ReportHealth{Service: service, ID: id, Report: registry.Report{Status: status, Output: output}}
}

// restored returns the state after a restart: without a history.
func restored(s *catalog.State) *catalog.State {
	edit := catalog.NewState().Txn()
	for service := range s.Services() {
		for i := range service.Instances() {
			edit.Restore(i)
		}
		edit.RestoreServiceIndex(service.Name(), service.Index())
	}
	edit.FinishRestore(s.Index())
	return edit.Commit()
}

func of(services ...string) watch.Selection { return watch.Selection{Services: services} }

func tagged(s watch.Selection, tags ...string) watch.Selection {
	s.Query.Tags = tags
	return s
}

func filtered(t *testing.T, s watch.Selection, expression string) watch.Selection {
	t.Helper()
	filter, err := registry.CompileFilter(expression)
	if err != nil {
		t.Fatal(err)
	}
	s.Query.Filter = filter
	return s
}

var everything = watch.Selection{All: true}

func mustAdvance(t testing.TB, c *watch.Cursor, s *catalog.State, age time.Duration) []watch.Event {
	events, err := c.Advance(t.Context(), s, age)
	if err != nil {
		t.Fatal(err)
	}
	return events
}

// advance returns a line for each event of [watch.Cursor.Advance], with the IDs and indexes of the instances.
func advance(t *testing.T, c *watch.Cursor, s *catalog.State) []string {
	t.Helper()
	var lines []string
	for _, e := range mustAdvance(t, c, s, 0) {
		lines = append(lines, line(t, e))
	}
	return lines
}

func wantEvents(t *testing.T, c *watch.Cursor, s *catalog.State, want ...string) {
	t.Helper()
	if diff := cmp.Diff(want, advance(t, c, s)); diff != "" {
		t.Errorf("events (-want +got):\n%s", diff)
	}
	if c.Position() != s.Index() {
		t.Errorf("the position is %d, want %d", c.Position(), s.Index())
	}
}

func line(t *testing.T, e watch.Event) string {
	t.Helper()
	body := decode(t, e)
	var text strings.Builder
	text.WriteString(fmt.Sprintf("%s %v", e.Kind, body.Index))
	if body.Service != "" {
		text.WriteString(" " + body.Service)
	}
	for _, i := range slices.Concat(body.Instances, body.Upserted) {
		text.WriteString(fmt.Sprintf(" %s=%d", i.ID, i.ModifyIndex))
	}
	for _, id := range body.Removed {
		text.WriteString(" -" + id)
	}
	if e.Last {
		text.WriteString(fmt.Sprintf(" id:%d", e.ID))
	}
	return text.String()
}

// body has the fields of all events.
type body struct {
	Index     uint64
	Service   string
	Instances []registry.Instance
	Upserted  []registry.Instance
	Removed   []string
}

func decode(t *testing.T, e watch.Event) (b body) {
	t.Helper()
	if err := json.Unmarshal(e.Data, &b); err != nil {
		t.Fatalf("%s: %v; want valid JSON", e.Data, err)
	}
	return b
}

func TestFirstEventsAreSnapshots(t *testing.T) {
	s := apply(t, catalog.NewState(), register("a", "1"), register("b", "1"), report("b", "1", registry.Unhealthy, ""),
		register("gone", "1"), deregister("gone", "1"), register("c", "1"))
	wantEvents(t, watch.New(of("gone", "b", "a", "never", "b")), s,
		"snapshot 1 a 1=1",
		"snapshot 3 b 1=3",
		"snapshot 5 gone",
		"snapshot 6 never id:6")
	wantEvents(t, watch.New(everything), s,
		"reset 6",
		"snapshot 1 a 1=1",
		"snapshot 3 b 1=3",
		"snapshot 6 c 1=6 id:6")
	wantEvents(t, watch.New(tagged(of("a"), "t")), s, "snapshot 1 a id:6")
	wantEvents(t, watch.New(tagged(everything, "t")), s, "reset 6", "bookmark 6 id:6")
}

func TestEmptyRegistryIsBookmark(t *testing.T) {
	edit := catalog.NewState().Txn()
	edit.SetIndex(3)
	s := edit.Commit()
	c := watch.New(everything)
	wantEvents(t, c, s, "reset 3", "bookmark 3 id:3")
	wantEvents(t, c, s)
	wantEvents(t, c, apply(t, s, register("a", "1")), "delta 4 a 1=4 id:4")
}

func TestDelta(t *testing.T) {
	s := apply(t, catalog.NewState(), register("a", "1"), register("a", "2"), register("b", "1"))
	named, all := watch.New(of("a", "c")), watch.New(everything)
	advance(t, named, s)
	advance(t, all, s)

	s = apply(t, s, report("b", "1", registry.Unhealthy, ""))
	wantEvents(t, named, s)
	wantEvents(t, all, s, "delta 4 b 1=4 id:4")

	s = apply(t, s, report("b", "1", registry.Unhealthy, "output alone"))
	wantEvents(t, named, s)
	wantEvents(t, all, s)

	s = apply(t, s, register("c", "1"), deregister("a", "1"), register("a", "3", "t"), deregister("b", "1"),
		register("a", "0"), deregister("a", "0"))
	wantEvents(t, named, s, "delta 11 a 3=8 -0 -1", "delta 6 c 1=6 id:11")
	wantEvents(t, all, s, "delta 11 a 3=8 -0 -1", "delta 9 b -1", "delta 6 c 1=6 id:11")
	wantEvents(t, named, s)
}

func TestResume(t *testing.T) {
	s := apply(t, catalog.NewState(), register("a", "1"), register("b", "1"), register("a", "2"),
		deregister("b", "1"), register("c", "1"))
	wantEvents(t, watch.Resume(of("a", "b"), 1), s, "delta 3 a 2=3", "delta 4 b -1 id:5")
	wantEvents(t, watch.Resume(everything, 2), s, "delta 3 a 2=3", "delta 4 b -1", "delta 5 c 1=5 id:5")
	c := watch.Resume(of("a", "b", "never"), 4)
	wantEvents(t, c, s, "bookmark 5 id:5")
	wantEvents(t, c, s)
	wantEvents(t, watch.Resume(everything, 5), s, "bookmark 5 id:5")
}

func TestResumeBeforeHistoryIsSnapshot(t *testing.T) {
	s := apply(t, catalog.NewState(), register("a", "1"), register("b", "1"), register("a", "2"),
		register("c", "1"), deregister("c", "1"))
	s = apply(t, restored(s), deregister("b", "1"))
	wantEvents(t, watch.Resume(of("a"), 3), s, "bookmark 6 id:6") // no change since
	wantEvents(t, watch.Resume(of("a"), 2), s, "snapshot 3 a 1=1 2=3 id:6")
	wantEvents(t, watch.Resume(of("b"), 2), s, "delta 6 b -1 id:6")
	wantEvents(t, watch.Resume(of("b"), 1), s, "snapshot 6 b id:6") // removed
	wantEvents(t, watch.Resume(of("c"), 5), s, "bookmark 6 id:6")
	wantEvents(t, watch.Resume(of("c"), 4), s, "snapshot 6 c id:6") // may have existed
	wantEvents(t, watch.Resume(everything, 5), s, "delta 6 b -1 id:6")
	wantEvents(t, watch.Resume(everything, 4), s, "reset 6", "snapshot 3 a 1=1 2=3 id:6")

	c := watch.Resume(of("a", "c"), 2)
	advance(t, c, s)
	wantEvents(t, c, apply(t, s, register("c", "2")), "delta 7 c 2=7 id:7")
}

func TestOnlyAJoiningServiceBeginsWithASnapshot(t *testing.T) {
	s := apply(t, catalog.NewState(), register("known", "k"), register("new", "n"))
	selection := of("known", "new", "a", "b", "c", "d", "e", "f", "g")
	selection.Joining = []string{"new"}
	c := watch.Resume(selection, s.Index())
	events := mustAdvance(t, c, s, 0)
	if len(events) != 1 || events[0].Kind != api.EventSnapshot || decode(t, events[0]).Service != "new" {
		t.Errorf("got %+v, want a snapshot of the new service", events)
	}
	wantEvents(t, c, s)
}

func TestPolicyOfAServiceWithoutInstancesIsSent(t *testing.T) {
	s, c := catalog.NewState(), watch.New(of("web"))
	mustAdvance(t, c, s, 0)
	for _, policy := range []*registry.Policy{{Service: "web", Retries: new(1)}, nil} {
		txn := s.Txn()
		txn.SetIndex(s.Index() + 1)
		if err := txn.SetPolicy(s.Index()+1, "web", policy); err != nil {
			t.Fatal(err)
		}
		s = txn.Commit()
		for name, cursor := range map[string]*watch.Cursor{"running": c, "new": watch.New(of("web"))} {
			events := mustAdvance(t, cursor, s, 0)
			if len(events) != 1 || strings.Contains(string(events[0].Data), `"retries":1`) != (policy != nil) {
				t.Errorf("the %s watch got %+v, want a snapshot with the policy %v", name, events, policy)
			}
		}
	}
}

// A node that has loaded its state from the disk has no tombstones.
func TestPolicyOfAServiceWithoutATombstoneIsSent(t *testing.T) {
	txn := catalog.NewState().Txn()
	for n := range 5000 {
		if err := txn.SetPolicy(2, fmt.Sprint("s", n), nil); err != nil {
			t.Fatal(err)
		}
	}
	if err := txn.SetPolicy(2, "web", &registry.Policy{Service: "web", Retries: new(1)}); err != nil {
		t.Fatal(err)
	}
	txn.SetIndex(2)
	s := txn.Commit()
	for _, c := range []*watch.Cursor{watch.New(of("web")), watch.Resume(of("web"), 1)} {
		if e := last(t, c, s); s.Tombstone("web") != nil || !strings.Contains(string(e.Data), `"retries":1`) {
			t.Errorf("got %s, want the policy without a tombstone", e.Data)
		}
	}
}

func TestReset(t *testing.T) {
	s := apply(t, catalog.NewState(), register("a", "1"), register("b", "1"))
	c := watch.Resume(of("a", "never"), 1<<40)
	c.Reset()
	wantEvents(t, c, s, "reset 2", "snapshot 1 a 1=1", "snapshot 2 never id:2")
	wantEvents(t, c, apply(t, s, register("a", "2")), "delta 3 a 2=3 id:3")
	c = watch.Resume(everything, 1<<40)
	c.Reset()
	wantEvents(t, c, catalog.NewState(), "reset 0", "bookmark 0 id:0")
}

func TestBookmarkHasAge(t *testing.T) {
	c := watch.New(of("a"))
	advance(t, c, catalog.NewState())
	e := c.Bookmark(7, 12*time.Millisecond+345*time.Microsecond, false)
	if got, want := string(e.Data), `{"index":7,"age":"12ms"}`; got != want || e.ID != 7 || c.Position() != 7 {
		t.Errorf("got %s with the ID %d, want %s", got, e.ID, want)
	}
	for _, e := range mustAdvance(t, watch.Resume(of("a"), 0), catalog.NewState(), time.Second) {
		if got, want := string(e.Data), `{"index":0,"age":"1s"}`; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestQuery(t *testing.T) {
	s := apply(t, catalog.NewState(), register("a", "in", "t"), register("a", "out"), register("b", "out"))
	c := watch.New(tagged(of("a"), "t"))
	wantEvents(t, c, s, "snapshot 2 a in=1 id:3")
	s = apply(t, s, report("a", "out", registry.Unhealthy, ""), register("a", "new"), deregister("a", "out"))
	wantEvents(t, c, s) // none of them matched
	s = apply(t, s, report("a", "in", registry.Unhealthy, ""), register("a", "new", "t", "u"))
	wantEvents(t, c, s, "delta 8 a in=7 new=8 id:8")
	s = apply(t, s, register("a", "in", "u"), deregister("a", "new"))
	wantEvents(t, c, s, "delta 10 a -in -new id:10")

	all := watch.Resume(tagged(everything, "t"), 3)
	wantEvents(t, all, apply(t, s, register("b", "out", "u")), "delta 10 a -in -new id:11")
}

// A client may have received a part of a later state before its connection broke. So an instance that matched only
// after the position of the client, and no longer matches, must be removed too.
func TestInstanceThatMatchedInBetweenIsRemoved(t *testing.T) {
	s := apply(t, catalog.NewState(), register("a", "1"), register("a", "2", "t"))
	then := watch.Resume(tagged(of("a"), "t"), 2)
	s = apply(t, s, register("a", "1", "t"), register("a", "1", "u"), register("a", "1", "v"))
	wantEvents(t, then, s, "delta 5 a -1 id:5")
}

func TestQueryByStatus(t *testing.T) {
	s := apply(t, catalog.NewState(), register("a", "1"))
	healthy := of("a")
	healthy.Query.Status = registry.Healthy
	c := watch.New(healthy)
	wantEvents(t, c, s, "snapshot 1 a 1=1 id:1")
	s = apply(t, s, report("a", "1", registry.Unhealthy, ""))
	wantEvents(t, c, s, "delta 2 a -1 id:2")
	s = apply(t, s, register("a", "1", "t"))
	wantEvents(t, c, s)
}

// A change of an output causes no event. The next change must remove the instance if the filter no longer matches.
func TestFilterByOutput(t *testing.T) {
	s := apply(t, catalog.NewState(), register("a", "1"), report("a", "1", registry.Unhealthy, "refused"))
	c := watch.New(filtered(t, of("a"), `reported.output == "refused"`))
	wantEvents(t, c, s, "snapshot 2 a 1=2 id:2")
	s = apply(t, s, report("a", "1", registry.Unhealthy, "timeout"))
	wantEvents(t, c, s)
	s = apply(t, s, report("a", "1", registry.Healthy, ""))
	wantEvents(t, c, s, "delta 4 a -1 id:4")
}

func TestWatchOfManyServicesCostsOnlyForChanges(t *testing.T) {
	names := make([]string, 1_000)
	for n := range names {
		names[n] = fmt.Sprint("s", n)
	}
	s := apply(t, catalog.NewState(), register("s5", "1"))
	next := apply(t, s, register("s5", "2"))
	next = apply(t, next, register("unwatched", "1"))
	if got := next.ChangedAmong(slices.Sorted(slices.Values(names)), s.Index()); !slices.Equal(got, []string{"s5"}) {
		t.Errorf("the watch visits %d services, want only s5", len(got))
	}
	c := watch.New(of(names...))
	mustAdvance(t, c, s, 0)
	if events := mustAdvance(t, c, next, 0); len(events) != 1 {
		t.Errorf("got %d events, want 1", len(events))
	}
}

func TestOnlyEncodedChangesAreCheap(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // No reader keeps the encoding.
	s := apply(t, catalog.NewState(), register("a", "1"))
	next := apply(t, s, register("a", "2"))
	first, second := watch.Resume(of("a"), s.Index()), watch.Resume(of("a"), s.Index())
	if _, err := first.AdvanceIfCheap(t.Context(), next, 0); !errors.Is(err, watch.ErrNotCheap) {
		t.Errorf("the first client: %v, want ErrNotCheap", err)
	}
	want := mustAdvance(t, first, next, 0)
	if got, err := second.AdvanceIfCheap(t.Context(), next, 0); err != nil || len(got) != 1 || !cmp.Equal(got, want) {
		t.Errorf("the second client got %v, %v; want the delta of the first", got, err)
	}
}
