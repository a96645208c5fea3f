package discovery

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
)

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

func TestWatchTableForgetsServicesWithoutInstances(t *testing.T) {
	var output strings.Builder
	table := newWatchTable(&output, &output, nil)
	table.update(&registry.Instance{Service: "job-1", ID: "a"})
	table.remove("job-1", "a")
	if len(table.services) != 0 {
		t.Errorf("the table keeps %v, want no service", table.services)
	}
}
