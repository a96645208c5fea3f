package history

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
)

func TestExplainReplacedRegistration(t *testing.T) {
	old := registry.Instance{
		Service: "payments", ID: "p1", Address: "10.0.0.7", Port: 8080, Tags: []string{"v2"},
		Metadata: map[string]string{"version": "2.3.1", "old": ""},
	}
	next := registry.Instance{
		Service: "payments", ID: "p1", Address: "10.0.0.8", Port: 8081, Zone: "a", Weight: 50,
		Tags:     []string{"v3", "canary"},
		Metadata: map[string]string{"version": strings.Repeat("é", 100)}, Lease: &registry.Lease{TTL: 15e9},
		Checks: []registry.Check{{Type: registry.CheckTCP}},
	}
	explain := func(old, next registry.Instance) []FieldChange {
		before, after := old.Normalize(), next.Normalize()
		cause := Explain(operation.Change{Old: &before, New: &after, Op: operation.Register{}})
		return cause.Changes
	}
	version := FieldChange{Field: FieldMetadata, Key: "version", Old: "2.3.1", New: strings.Repeat("é", 24)}
	want := []FieldChange{
		version,
		{Field: FieldAddress, Old: "10.0.0.7", New: "10.0.0.8"},
		{Field: FieldPort, Old: 8080, New: 8081},
		{Field: FieldZone, New: "a"},
		{Field: FieldWeight, Old: 100, New: 50},
		{Field: FieldTTL, New: registry.Duration(15e9)},
		{Field: FieldChecks},
		{Field: FieldTags, Key: "canary", New: true},
		{Field: FieldMore, New: 3}, // two more tags, and the metadata "old"
	}
	if diff := cmp.Diff(want, explain(old, next)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	if got := explain(old, old); got != nil {
		t.Errorf("a repeated registration has the changes %v; want none", got)
	}
	next = old
	next.Metadata = map[string]string{"version": strings.Repeat("é", 100), "old": ""}
	want = []FieldChange{version}
	if diff := cmp.Diff(want, explain(old, next)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

// A field that is missing in the comparison would make a change of it invisible in the history.
func TestExplainNamesEveryField(t *testing.T) {
	for n, change := range []func(*registry.Instance){
		func(i *registry.Instance) { i.Address = "10.0.0.9" },
		func(i *registry.Instance) { i.Port++ },
		func(i *registry.Instance) { i.Zone = "b" },
		func(i *registry.Instance) { i.Weight++ },
		func(i *registry.Instance) { i.Tags = nil },
		func(i *registry.Instance) { i.Metadata = nil },
		func(i *registry.Instance) { i.Lease.TTL++ },
		func(i *registry.Instance) { i.Lease.DeregisterAfter++ },
		func(i *registry.Instance) { i.Lease = nil },
		func(i *registry.Instance) { i.Checks[0].Interval++ },
	} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			old := registry.Instance{
				Service: "payments", ID: "p1", Address: "10.0.0.7", Port: 8080, Tags: []string{"v2"},
				Metadata: map[string]string{"empty": ""}, Lease: &registry.Lease{TTL: 15e9},
				Checks: []registry.Check{{Type: registry.CheckTCP}},
			}
			before := old.Normalize()
			after := before.Normalize()
			change(&after)
			cause := Explain(operation.Change{Old: &before, New: &after, Op: operation.Register{}})
			if len(cause.Changes) != 1 {
				t.Errorf("got the changes %v; want one", cause.Changes)
			}
		})
	}
}

func TestExplainCheckThatCouldNotRun(t *testing.T) {
	op := operation.UpdateCheck{Report: registry.Report{Status: registry.Unknown}}
	if got := Explain(operation.Change{Op: op}).Code; got != CauseCheckNotRun {
		t.Errorf("the rule is %s, want %s", got, CauseCheckNotRun)
	}
}
