package main

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/registry"
)

func TestWatchTable(t *testing.T) {
	addr := serveCluster(t)
	run(t, addr, "register payments --id p1 --address 10.0.0.7 --port 8080 --tag v2").wantSuccess()
	w := start(t, addr, "watch payments orders")
	want := `CHANGE   SERVICE   ID  ADDRESS        STATUS   TAGS
present  payments  p1  10.0.0.7:8080  healthy  v2
`
	w.stdout.waitForAll(t, want)
	w.stderr.waitForAll(t, "orders has no matching instance yet\n")
	for _, test := range []struct{ line, row string }{
		{"register orders --id orders-1 --address 10.0.0.9 --port 80", "added    orders    orders-1  10.0.0.9:80    healthy  -\n"},
		{"health payments p1 unhealthy", "changed  payments  p1        10.0.0.7:8080  unhealthy  v2\n"},
		{"deregister payments p1", "removed  payments  p1        -              -          -\n"},
		{"register payments --id p1 --address 10.0.0.7 --port 8081", "added    payments  p1        10.0.0.7:8081  healthy    -\n"},
	} {
		run(t, addr, test.line).wantSuccess()
		want += test.row
		w.stdout.waitForAll(t, want)
	}
	w.stop(exitOK)
}

// After a reset, the node sends all instances again. The table must only show the differences.
func TestWatchTableAfterReset(t *testing.T) {
	var got strings.Builder
	table := newWatchTable(&got, &got, nil)
	add := func(kind api.EventType, id uint64, body any) {
		t.Helper()
		data, err := json.Marshal(body)
		if err != nil {
			t.Fatal(err)
		}
		e := api.Event{Event: kind, Data: data}
		if id > 0 {
			e.ID = &id
		}
		if err := table.add(e); err != nil {
			t.Fatal(err)
		}
	}
	snapshot := func(service string, modifyIndex uint64, ids ...string) (s api.DiscoverResponse) {
		s.Service = service
		for _, id := range ids {
			s.Instances = append(s.Instances, &registry.Instance{
				Service: service, ID: id, Address: "h", Port: 80, Status: registry.Healthy, ModifyIndex: modifyIndex,
			})
		}
		return s
	}
	add(api.EventReset, 0, api.Bookmark{})
	add(api.EventSnapshot, 0, snapshot("a", 1, "a1", "a2"))
	add(api.EventSnapshot, 3, snapshot("b", 1, "b1"))
	got.Reset()
	add(api.EventReset, 0, api.Bookmark{})
	add(api.EventSnapshot, 0, snapshot("a", 1, "a2", "a3"))
	add(api.EventSnapshot, 5, snapshot("c", 5, "c1"))
	add(api.EventBookmark, 7, api.Bookmark{Index: 7})
	add(api.EventDelta, 8, api.Delta{Service: "a", Removed: []string{"a2", "unknown"}})
	if want := `added    a        a3  h:80     healthy  -
removed  a        a1  -        -        -
added    c        c1  h:80     healthy  -
removed  b        b1  -        -        -
removed  a        a2  -        -        -
`; got.String() != want {
		t.Errorf("got\n%s\nwant\n%s", got.String(), want)
	}
	if err := table.add(api.Event{Event: api.EventDelta, ID: new(uint64(9)), Data: []byte("7")}); err == nil {
		t.Error("an invalid delta is accepted")
	}
}
