package watch_test

import (
	"runtime"
	"runtime/debug"
	"strconv"
	"testing"

	"github.com/musterhq/muster/node/watch"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// last returns the last event of [watch.Cursor.Advance].
func last(t *testing.T, c *watch.Cursor, s *catalog.State) (e watch.Event) {
	t.Helper()
	for _, e = range mustAdvance(t, c, s, 0) {
	}
	if e.Data == nil {
		t.Fatal("got no event; want one")
	}
	return e
}

func TestEventsInJSON(t *testing.T) {
	s := apply(t, catalog.NewState(), register("a", "<1&>"))
	const one = `{"service":"a","id":"<1&>","address":"10.0.0.7","port":80,"weight":100,"status":"healthy",` +
		`"maintenance":{"enabled":false},"create_index":1,"modify_index":1,"incarnation":1}`
	for _, c := range []struct {
		cursor *watch.Cursor
		state  *catalog.State
		want   string
	}{
		{watch.New(of("a")), s, `{"index":1,"service":"a","instances":[` + one + `]}`},
		{watch.New(of("b")), s, `{"index":1,"service":"b","instances":[]}`},
		{watch.Resume(of("a"), 0), s, `{"index":1,"service":"a","upserted":[` + one + `],"removed":[]}`},
		{watch.Resume(of("a"), 1), apply(t, s, deregister("a", "<1&>")),
			`{"index":2,"service":"a","upserted":[],"removed":["<1&>"]}`},
		{watch.New(of("a")), apply(t, s, deregister("a", "<1&>")), `{"index":2,"service":"a","instances":[]}`},
	} {
		if e := last(t, c.cursor, c.state); string(e.Data) != c.want {
			t.Errorf("got  %s\nwant %s", e.Data, c.want)
		}
	}
}

func TestOnlySnapshotWithoutAQueryIsKept(t *testing.T) {
	s := apply(t, catalog.NewState(), register("a", "1", "t"))
	kept := func(selection watch.Selection) bool {
		first := last(t, watch.New(selection), s)
		for n := range 100 { // more queries than a service remembers
			last(t, watch.New(tagged(of("a"), strconv.Itoa(n))), s)
		}
		runtime.GC()
		return &first.Data[0] == &last(t, watch.New(selection), s).Data[0]
	}
	if without, with := kept(of("a")), kept(tagged(of("a"), "t")); !without || with {
		t.Errorf("kept without a query: %t, with one: %t; want true and false", without, with)
	}
}

func TestClientsShareEncodedEvents(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // A collection removes encodings that no reader holds.
	s := apply(t, catalog.NewState(), register("b", "1"), register("a", "1", "t", "u"), register("b", "2"),
		register("b", "3"), register("a", "2", "t", "u"))
	same := func(what string, one, other watch.Event, want bool) {
		t.Helper()
		if got := &one.Data[0] == &other.Data[0]; got != want {
			t.Errorf("%s: shared = %t; want %t", what, got, want)
		}
	}
	a := last(t, watch.Resume(of("a"), 2), s)
	same("positions without a change in between", a, last(t, watch.Resume(of("a"), 4), s), true)
	same("positions with a change in between", a, last(t, watch.Resume(of("a"), 1), s), false)
	same("a delta and a snapshot", a, last(t, watch.New(of("a")), s), false)
	same("two snapshots", last(t, watch.New(of("a")), s), last(t, watch.New(of("b", "a")), s), false)
	same("the same snapshot", last(t, watch.New(of("a")), s), last(t, watch.New(of("a")), s), true)
	tu := last(t, watch.Resume(tagged(of("a"), "t", "u"), 2), s)
	same("the same tags in another order", tu, last(t, watch.Resume(tagged(of("a"), "u", "t", "u"), 2), s), true)
	same("other tags", tu, last(t, watch.Resume(tagged(of("a"), "t"), 2), s), false)
	same("no tags", tu, a, false)
	filter := func(expression string) watch.Event { return last(t, watch.New(filtered(t, of("a"), expression)), s) }
	same("equal filters", filter("port == 80"), filter("port == 80"), true)
	same("different filters", filter("port == 80"), filter("port != 81"), false)
	zone, metadata, status := of("a"), of("a"), of("a")
	zone.Query.Zone, status.Query.Status = "z", registry.Healthy
	metadata.Query.Metadata = map[string]string{"k": "v"}
	same("zone and metadata", last(t, watch.New(zone), s), last(t, watch.New(metadata), s), false)
	same("a status and none", last(t, watch.New(status), s), last(t, watch.New(of("a")), s), false)
}
