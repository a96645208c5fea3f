package operation_test

import (
	"errors"
	"reflect"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil/sample"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

func TestRegisterCreatesInstance(t *testing.T) {
	sent := sample.Checked()
	sent.Status, sent.Maintenance.Enabled, sent.ModifyIndex = registry.Unhealthy, true, 99 // ignored
	sent.Expired, sent.LeaseIndex = true, 99
	op := sample.Register(*sent.Clone())
	s, result := apply(t, catalog.NewState(), op)

	want := sample.Checked()
	want.Status, want.Checks[0].Status = registry.Unknown, registry.Unknown
	want.CreateIndex, want.ModifyIndex, want.Incarnation = 1, 1, 1
	if diff := cmp.Diff(operation.Result{Instance: &want, Created: true, Changed: true}, result); diff != "" {
		t.Errorf("result (-want +got):\n%s", diff)
	}
	if stored, err := s.Instance("payments", "p1"); err != nil || !reflect.DeepEqual(stored, result.Instance) {
		t.Errorf("the state has %v, %v; want the instance of the result", stored, err)
	}
	apply(t, s, sample.Report("http", registry.Healthy, "200 OK"))
	if diff := cmp.Diff(sent, op.Instance); diff != "" {
		t.Errorf("the operation was modified (-before +after):\n%s", diff)
	}
}

func TestRegisterSameDocumentChangesNothing(t *testing.T) {
	before := stateAfter(t, sample.Register(sample.Checked()), sample.Report("http", registry.Unhealthy, "refused"))
	after, result := apply(t, before, sample.Register(sample.Checked()))
	if result.Created || result.Changed || before.Service("payments") != after.Service("payments") ||
		after.Index() != 3 {
		t.Errorf("got %+v at index %d; want no change at index 3", result, after.Index())
	}
}

// Clients may build the lists from a map, in another order each time.
func TestRegisterIgnoresOrderOfTagsAndChecks(t *testing.T) {
	with := func(tags []string, checks ...registry.CheckType) operation.Operation {
		return sample.Register(sample.Instance(func(i *registry.Instance) {
			i.Tags = tags
			for _, c := range checks {
				i.Checks = append(i.Checks, registry.Check{Type: c})
			}
		}))
	}
	before := stateAfter(t, with([]string{"v2", "eu"}, registry.CheckTCP, registry.CheckHTTP))
	after, result := apply(t, before, with([]string{"eu", "v2", "eu"}, registry.CheckHTTP, registry.CheckTCP))
	if result.Changed || after.Service("payments") != before.Service("payments") {
		t.Errorf("another order counts as a change: %+v", result.Instance)
	}
	for _, changed := range []operation.Operation{
		with([]string{"v2"}, registry.CheckTCP, registry.CheckHTTP),
		with([]string{"v2", "us"}, registry.CheckTCP, registry.CheckHTTP),
		with([]string{"v2", "eu"}, registry.CheckTCP),
		with([]string{"v2", "eu"}, registry.CheckTCP, registry.CheckGRPC),
	} {
		if _, result := apply(t, before, changed); !result.Changed {
			t.Errorf("not a change: %+v", changed)
		}
	}
}

func TestRegisterKeepsHealthAndMaintenance(t *testing.T) {
	first := sample.Instance(func(i *registry.Instance) {
		i.Checks = []registry.Check{
			{Name: "same", Type: registry.CheckHTTP}, {Name: "changed", Type: registry.CheckHTTP},
		}
	})
	maintenance := registry.Maintenance{Enabled: true, Reason: "deploy"}
	s := stateAfter(t,
		sample.Register(first),
		sample.Report("", registry.Unhealthy, "out of disk"),
		sample.Report("same", registry.Warning, "slow"),
		sample.Report("changed", registry.Healthy, "200 OK"),
		operation.SetMaintenance{Service: "payments", ID: "p1", Maintenance: maintenance},
	)
	want := sample.Instance(func(i *registry.Instance) {
		i.Weight = 50
		i.Checks = []registry.Check{
			{Name: "new", Type: registry.CheckTCP},
			{Name: "changed", Type: registry.CheckHTTP, Path: "/other"},
			{Name: "same", Type: registry.CheckHTTP},
		}
	})
	_, result := apply(t, s, sample.Register(*want.Clone()))

	want.Status = registry.Unhealthy
	want.Reported = registry.Report{Status: registry.Unhealthy, Output: "out of disk"}
	want.Maintenance = maintenance
	want.CreateIndex, want.ModifyIndex, want.Incarnation = 1, 6, 6
	want.Checks[0].Status, want.Checks[1].Status = registry.Unknown, registry.Unknown
	want.Checks[2].Status, want.Checks[2].Output = registry.Warning, "slow"
	if diff := cmp.Diff(operation.Result{Instance: &want, Changed: true}, result); diff != "" {
		t.Errorf("result (-want +got):\n%s", diff)
	}
}

// What was reported about a process says nothing about the next one with the same ID.
func TestRegisterDropsResultsOfAnotherProcess(t *testing.T) {
	first := leased()
	first.Checks = []registry.Check{{Type: registry.CheckHTTP}}
	first = first.Normalize()
	running := stateAfter(t, sample.Register(first),
		sample.Report("", registry.Unhealthy, "draining"), sample.Report("http", registry.Unhealthy, "503"))
	expired, _ := apply(t, running, operation.ExpireLease{LeaseName: leaseAt(1)})
	change := func(change func(*registry.Instance)) operation.Register {
		next := *first.Clone()
		change(&next)
		return sample.Register(next)
	}
	for name, c := range map[string]struct {
		state *catalog.State
		op    operation.Operation
		keeps bool
	}{
		"same document": {running, sample.Register(first), true},
		"other weight":  {running, change(func(i *registry.Instance) { i.Weight = 1 }), true},
		"other address": {
			running, change(func(i *registry.Instance) { i.Address = "10.9.9.9" }), false,
		},
		"other port":                       {running, change(func(i *registry.Instance) { i.Port++ }), false},
		"same document, lease expired":     {expired, sample.Register(first), false},
		"other weight, lease expired":      {expired, change(func(i *registry.Instance) { i.Weight = 1 }), false},
		"no lease any more, lease expired": {expired, change(func(i *registry.Instance) { i.Lease = nil }), false},
		"heartbeat, lease expired":         {expired, operation.ReviveLease{LeaseName: leaseAt(1)}, true},
	} {
		_, result := apply(t, c.state, c.op)
		i := result.Instance
		if c.keeps &&
			(i.Status != registry.Unhealthy || i.Reported.Output != "draining" || i.Checks[0].Output != "503") {
			t.Errorf("%s: the results were dropped: %+v", name, i)
		}
		if !c.keeps && (i.Status != registry.Unknown || i.Reported != registry.Report{} || i.Checks[0].Output != "") {
			t.Errorf("%s: the results were kept: %+v", name, i)
		}
	}
}

func TestPreconditions(t *testing.T) {
	empty, version2 := catalog.NewState(),
		stateAfter(t, sample.Register(sample.Instance()), sample.Report("", registry.Healthy, ""))
	failed := registry.ErrPreconditionFailed
	same, other := sample.Instance(), sample.Instance(func(i *registry.Instance) { i.Port = 9090 })
	absent := operation.Precondition{Absent: true}
	match := func(index uint64) operation.Precondition { return operation.Precondition{Match: index} }
	deregister := func(p operation.Precondition) operation.Operation {
		return operation.Deregister{Service: "payments", ID: "p1", If: p}
	}
	for name, c := range map[string]struct {
		state *catalog.State
		op    operation.Operation
		want  error
	}{
		"create":                                {empty, operation.Register{Instance: other, If: absent}, nil},
		"create, but it exists":                 {version2, operation.Register{Instance: other, If: absent}, failed},
		"create, but the same exists":           {version2, operation.Register{Instance: same, If: absent}, failed},
		"replace":                               {version2, operation.Register{Instance: other, If: match(2)}, nil},
		"replace another version":               {version2, operation.Register{Instance: other, If: match(1)}, failed},
		"replace another version with the same": {version2, operation.Register{Instance: same, If: match(1)}, failed},
		"replace what does not exist":           {empty, operation.Register{Instance: other, If: match(1)}, failed},
		"deregister":                            {version2, deregister(match(2)), nil},
		"deregister another version":            {version2, deregister(match(3)), failed},
		"deregister what does not exist": {
			empty, deregister(operation.Precondition{}), registry.ErrInstanceNotFound,
		},
		"deregister a version of nothing": {empty, deregister(match(3)), registry.ErrInstanceNotFound},
		"deregister only if absent":       {version2, deregister(absent), failed},
	} {
		sample.WantInvalid(t, c.op.Validate(), "")
		if _, err := c.state.Txn().Apply(9, c.op); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
	impossible := operation.Precondition{Match: 1, Absent: true}
	sample.WantInvalid(t, operation.Register{Instance: same, If: impossible}.Validate(), "if")
	sample.WantInvalid(t, deregister(impossible).Validate(), "if")
}

func TestDeregisterReturnsLastVersion(t *testing.T) {
	before := stateAfter(t, sample.Register(sample.Instance()))
	old, _ := before.Instance("payments", "p1")
	after, result := apply(t, before, operation.Deregister{Service: "payments", ID: "p1"})
	if !reflect.DeepEqual(result.Instance, old) || result.Created || !result.Changed ||
		after.Service("payments") != nil || after.Len() != 0 {
		t.Errorf("got %+v, %d instances; want the last version and no instances", result, after.Len())
	}
	if _, result = apply(t, after, sample.Register(sample.Instance())); !result.Created ||
		result.Instance.CreateIndex != 3 {
		t.Errorf("registered again: %+v; want a creation at index 3", result)
	}
}

func TestOnlyTheReportOfAProcessEndsWithThatProcess(t *testing.T) {
	for name, c := range map[string]struct {
		reporters []string // the registration IDs of equal reports
		next      string   // the registration ID of the next registration
		want      registry.Status
	}{
		"takeover":                       {[]string{"first"}, "second", registry.Healthy},
		"same process":                   {[]string{"first"}, "first", registry.Unhealthy},
		"edit by an operator":            {[]string{"first"}, "", registry.Unhealthy},
		"report of an operator":          {[]string{""}, "second", registry.Unhealthy},
		"report repeated by an operator": {[]string{"first", ""}, "second", registry.Unhealthy},
	} {
		t.Run(name, func(t *testing.T) {
			register := func(id, zone string) operation.Operation {
				i := sample.Instance(func(i *registry.Instance) { i.RegistrationID, i.Zone = id, zone })
				return sample.Register(i)
			}
			ops := []operation.Operation{register("first", "east")}
			for _, id := range c.reporters {
				report := operation.ReportHealth{Service: "payments", ID: "p1", RegistrationID: id}
				report.Report.Status = registry.Unhealthy
				ops = append(ops, report)
			}
			state := stateAfter(t, append(ops, register(c.next, "west"))...)
			if got := state.Service("payments").Get("p1").Status; got != c.want {
				t.Errorf("the instance is %s, want %s", got, c.want)
			}
		})
	}
}
