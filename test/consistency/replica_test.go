package consistency

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
)

func TestSameVersionMustHaveSameContent(t *testing.T) {
	v := NewVersions()
	instances := []*registry.Instance{{ID: "w1", ModifyIndex: 3, Status: registry.Healthy}}
	v.Observe("a", "web", 3, instances)
	v.Observe("b", "web", 3, instances)
	v.Observe("b", "api", 3, nil)
	if err := v.Check(); err != nil {
		t.Error(err)
	}
	v.Observe("c", "web", 3, nil)
	if err := v.Check(); err == nil || !strings.Contains(err.Error(), "c has web at index 3") {
		t.Errorf("different content of the same version: %v, want an error about c at index 3", err)
	}
	if observations, versions := v.Len(); observations != 4 || versions != 2 {
		t.Errorf("%d observations of %d versions, want 4 of 2", observations, versions)
	}
}

func TestReplicaAppliesEventsAtAnID(t *testing.T) {
	r := NewReplica("a", NewVersions())
	receive := func(kind api.EventType, id uint64, data string) error {
		e := api.Event{Event: kind, Data: []byte(data)}
		if id > 0 {
			e.ID = &id
		}
		return r.Receive(e)
	}
	for n, step := range []struct {
		kind api.EventType
		id   uint64
		data string
		want string
	}{
		{api.EventSnapshot, 0, `{"index": 1, "service": "web", "instances": [{"id": "w1", "modify_index": 1}]}`, ""},
		{api.EventSnapshot, 2, `{"index": 2, "service": "api", "instances": []}`, "[w1@1  ]"},
		{api.EventDelta, 0, `{"index": 3, "service": "web", "upserted": [], "removed": ["w1"]}`, "[w1@1  ]"},
		{api.EventBookmark, 4, `{"index": 4}`, ""},
	} {
		if err := receive(step.kind, step.id, step.data); err != nil {
			t.Error(err)
		}
		if got := r.Content("web"); got != step.want {
			t.Errorf("after event %d the replica has %q, want %q", n, got, step.want)
		}
	}
	if receive(api.EventDelta, 5, `{"index": 2, "service": "web", "upserted": [], "removed": []}`) == nil {
		t.Error("no error after a service went back")
	}
	_ = receive(api.EventDelta, 0, `{"index": 6, "service": "web", "upserted": [{"id": "w2", "modify_index": 6}]}`)
	r.Interrupt()
	_ = receive(api.EventBookmark, 7, `{"index": 7}`)
	if got := r.Content("web"); got != "" {
		t.Errorf("events before an interruption were applied, want none: %s", got)
	}
}
