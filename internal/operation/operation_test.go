package operation_test

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/internal/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

func TestRegisterCreatesInstance(t *testing.T) {
	sent := checked()
	sent.Status, sent.Maintenance.Enabled, sent.ModifyIndex = registry.Unhealthy, true, 99 // ignored
	sent.Expired, sent.LeaseIndex = true, 99
	op := register(*sent.Clone())
	s, result := apply(t, catalog.NewState(), op)

	want := checked()
	want.Status, want.Checks[0].Status = registry.Unknown, registry.Unknown
	want.CreateIndex, want.ModifyIndex, want.Incarnation = 1, 1, 1
	if diff := cmp.Diff(operation.Result{Instance: &want, Created: true, Changed: true}, result); diff != "" {
		t.Errorf("result (-want +got):\n%s", diff)
	}
	if stored, err := s.Instance("payments", "p1"); err != nil || stored != result.Instance {
		t.Errorf("the state has %v, %v; want the instance of the result", stored, err)
	}
	apply(t, s, report("http", registry.Healthy, "200 OK"))
	if diff := cmp.Diff(sent, op.Instance); diff != "" {
		t.Errorf("the operation was modified (-before +after):\n%s", diff)
	}
}

func TestRegisterSameDocumentChangesNothing(t *testing.T) {
	before := stateAfter(t, register(checked()), report("http", registry.Unhealthy, "refused"))
	after, result := apply(t, before, register(checked()))
	if result.Created || result.Changed || before.Service("payments") != after.Service("payments") || after.Index() != 3 {
		t.Errorf("got %+v at index %d; want no change at index 3", result, after.Index())
	}
}

// Clients may build the lists from a map, in another order each time.
func TestRegisterIgnoresOrderOfTagsAndChecks(t *testing.T) {
	with := func(tags []string, checks ...registry.CheckType) operation.Operation {
		return register(instance(func(i *registry.Instance) {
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
		with([]string{"v2"}, registry.CheckTCP, registry.CheckHTTP), with([]string{"v2", "us"}, registry.CheckTCP, registry.CheckHTTP),
		with([]string{"v2", "eu"}, registry.CheckTCP), with([]string{"v2", "eu"}, registry.CheckTCP, registry.CheckGRPC),
	} {
		if _, result := apply(t, before, changed); !result.Changed {
			t.Errorf("not a change: %+v", changed)
		}
	}
}

// TestRegisterDetectsChangeOfAnyField changes each field in turn, so that a new field can't be forgotten in the comparison.
func TestRegisterDetectsChangeOfAnyField(t *testing.T) {
	full := instance(func(i *registry.Instance) {
		i.Zone, i.Tags, i.Metadata = "eu-1a", []string{"v1"}, map[string]string{"version": "1"}
		i.Lease = &registry.Lease{TTL: registry.Duration(time.Minute), DeregisterAfter: registry.Duration(time.Hour)}
		i.Checks = []registry.Check{{Type: registry.CheckHTTP, Headers: map[string]string{"a": "b"}}}
	})
	full.Superseded = []string{"old"}
	setByRegistry := map[string]bool{
		"status": true, "reported.status": true, "reported.output": true,
		"maintenance.enabled": true, "maintenance.reason": true,
		"create_index": true, "modify_index": true, "incarnation": true, "expired": true, "-": true, "-[0]": true,
		"checks[0].status": true, "checks[0].output": true, "checks[0].preserved": true, "checks[0].-": true, "lease.-": true,
	}
	fields := 0
	eachField(reflect.ValueOf(&full).Elem(), func(name string, change func(*registry.Instance)) {
		fields++
		changed := full.Clone()
		change(changed)
		if cmp.Equal(&full, changed) {
			t.Fatalf("%s: the test changed nothing", name)
		}
		if name == "service" || name == "id" {
			return // another instance
		}
		_, result := apply(t, stateAfter(t, register(*full.Clone())), register(*changed))
		if result.Changed == setByRegistry[name] {
			t.Errorf("%s: changed = %t; want the opposite", name, result.Changed)
		}
	})
	if fields < 35 {
		t.Errorf("the test found only %d fields; want at least 35", fields)
	}
}

// eachField calls visit for every field of v, including nested ones, with a function that changes the field.
func eachField(v reflect.Value, visit func(name string, change func(*registry.Instance))) {
	var walk func(t reflect.Type, name string, get func(reflect.Value) reflect.Value)
	walk = func(t reflect.Type, name string, get func(reflect.Value) reflect.Value) {
		change := func(set func(reflect.Value)) {
			visit(name, func(i *registry.Instance) { set(get(reflect.ValueOf(i).Elem())) })
		}
		switch t.Kind() {
		case reflect.Struct:
			for field := range t.Fields() {
				within := field.Tag.Get("bexpr")
				if name != "" {
					within = name + "." + within
				}
				walk(field.Type, within, func(v reflect.Value) reflect.Value { return get(v).FieldByIndex(field.Index) })
			}
		case reflect.Pointer:
			change(func(v reflect.Value) { v.SetZero() })
			walk(t.Elem(), name, func(v reflect.Value) reflect.Value { return get(v).Elem() })
		case reflect.Slice:
			change(func(v reflect.Value) { v.SetZero() })
			walk(t.Elem(), name+"[0]", func(v reflect.Value) reflect.Value { return get(v).Index(0) })
		case reflect.Map:
			change(func(v reflect.Value) { v.SetMapIndex(reflect.ValueOf("another"), reflect.ValueOf("pair")) })
		case reflect.String:
			change(func(v reflect.Value) { v.SetString(v.String() + "x") })
		case reflect.Bool:
			change(func(v reflect.Value) { v.SetBool(!v.Bool()) })
		case reflect.Int, reflect.Int64:
			change(func(v reflect.Value) { v.SetInt(v.Int() + 1) })
		case reflect.Uint64:
			change(func(v reflect.Value) { v.SetUint(v.Uint() + 1) })
		default:
			panic(fmt.Sprintf("%s has an unknown type: %s", name, t))
		}
	}
	walk(v.Type(), "", func(v reflect.Value) reflect.Value { return v })
}

func TestRegisterKeepsHealthAndMaintenance(t *testing.T) {
	first := instance(func(i *registry.Instance) {
		i.Checks = []registry.Check{{Name: "same", Type: registry.CheckHTTP}, {Name: "changed", Type: registry.CheckHTTP}}
	})
	maintenance := registry.Maintenance{Enabled: true, Reason: "deploy"}
	s := stateAfter(t,
		register(first),
		report("", registry.Unhealthy, "out of disk"),
		report("same", registry.Warning, "slow"),
		report("changed", registry.Healthy, "200 OK"),
		operation.SetMaintenance{Service: "payments", ID: "p1", Maintenance: maintenance},
	)
	want := instance(func(i *registry.Instance) {
		i.Weight = 50
		i.Checks = []registry.Check{
			{Name: "new", Type: registry.CheckTCP},
			{Name: "changed", Type: registry.CheckHTTP, Path: "/other"},
			{Name: "same", Type: registry.CheckHTTP},
		}
	})
	_, result := apply(t, s, register(*want.Clone()))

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
	running := stateAfter(t, register(first), report("", registry.Unhealthy, "draining"), report("http", registry.Unhealthy, "503"))
	expired, _ := apply(t, running, operation.ExpireLease{LeaseName: leaseAt(1)})
	change := func(change func(*registry.Instance)) operation.Register {
		next := *first.Clone()
		change(&next)
		return register(next)
	}
	for name, c := range map[string]struct {
		state *catalog.State
		op    operation.Operation
		keeps bool
	}{
		"same document":                    {running, register(first), true},
		"other weight":                     {running, change(func(i *registry.Instance) { i.Weight = 1 }), true},
		"other address":                    {running, change(func(i *registry.Instance) { i.Address = "10.9.9.9" }), false},
		"other port":                       {running, change(func(i *registry.Instance) { i.Port++ }), false},
		"same document, lease expired":     {expired, register(first), false},
		"other weight, lease expired":      {expired, change(func(i *registry.Instance) { i.Weight = 1 }), false},
		"no lease any more, lease expired": {expired, change(func(i *registry.Instance) { i.Lease = nil }), false},
		"heartbeat, lease expired":         {expired, operation.ReviveLease{LeaseName: leaseAt(1)}, true},
	} {
		_, result := apply(t, c.state, c.op)
		i := result.Instance
		if c.keeps && (i.Status != registry.Unhealthy || i.Reported.Output != "draining" || i.Checks[0].Output != "503") {
			t.Errorf("%s: the results were dropped: %+v", name, i)
		}
		if !c.keeps && (i.Status != registry.Unknown || i.Reported != registry.Report{} || i.Checks[0].Output != "") {
			t.Errorf("%s: the results were kept: %+v", name, i)
		}
	}
}

func TestPreconditions(t *testing.T) {
	empty, version2 := catalog.NewState(), stateAfter(t, register(instance()), report("", registry.Healthy, ""))
	failed := registry.ErrPreconditionFailed
	same, other := instance(), instance(func(i *registry.Instance) { i.Port = 9090 })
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
		"deregister what does not exist":        {empty, deregister(operation.Precondition{}), registry.ErrInstanceNotFound},
		"deregister a version of nothing":       {empty, deregister(match(3)), registry.ErrInstanceNotFound},
		"deregister only if absent":             {version2, deregister(absent), failed},
	} {
		wantInvalid(t, c.op.Validate(), "")
		if _, err := c.state.Txn().Apply(9, c.op); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
	impossible := operation.Precondition{Match: 1, Absent: true}
	wantInvalid(t, operation.Register{Instance: same, If: impossible}.Validate(), "if")
	wantInvalid(t, deregister(impossible).Validate(), "if")
}

func TestDeregisterReturnsLastVersion(t *testing.T) {
	before := stateAfter(t, register(instance()))
	old, _ := before.Instance("payments", "p1")
	after, result := apply(t, before, operation.Deregister{Service: "payments", ID: "p1"})
	if result.Instance != old || result.Created || !result.Changed || after.Service("payments") != nil || after.Len() != 0 {
		t.Errorf("got %+v, %d instances; want the last version and no instances", result, after.Len())
	}
	if _, result = apply(t, after, register(instance())); !result.Created || result.Instance.CreateIndex != 3 {
		t.Errorf("registered again: %+v; want a creation at index 3", result)
	}
}

func TestReportHealth(t *testing.T) {
	for _, check := range []string{"", "http"} {
		s, result := apply(t, stateAfter(t, register(checked())), report(check, registry.Unhealthy, "refused"))
		if i := result.Instance; !result.Changed || i.ModifyIndex != 2 || i.CreateIndex != 1 || i.Incarnation != 1 ||
			i.Status != registry.Unhealthy || s.Service("payments").Index() != 2 {
			t.Errorf("check %q: got %+v; want an unhealthy instance, modified at index 2", check, result)
		}

		// Watchers do not see a change of the output alone.
		txn := s.Txn()
		results, err := txn.Apply(3, report(check, registry.Unhealthy, "timed out"))
		if err != nil || results[0].Changed {
			t.Fatalf("check %q: got %+v, %v; want no visible change", check, results, err)
		}
		next := txn.Commit()
		i, _ := next.Instance("payments", "p1")
		got := i.Reported
		if check != "" {
			got = registry.Report{Status: i.Checks[0].Status, Output: i.Checks[0].Output}
		}
		if want := (registry.Report{Status: registry.Unhealthy, Output: "timed out"}); got != want {
			t.Errorf("check %q: stored %+v; want %+v", check, got, want)
		}
		if i.ModifyIndex != 2 || next.Service("payments").Index() != 2 || next.Index() != 3 {
			t.Errorf("check %q: the instance is at %d, the service at %d, the state at %d; want 2, 2 and 3", check, i.ModifyIndex,
				next.Service("payments").Index(), next.Index())
		}
		changes := slices.Collect(txn.ChangesFrom(0))
		if len(changes) != 1 || changes[0].Visible() || changes[0].New != i || len(txn.Changed()) != 0 {
			t.Errorf("check %q: changes %+v of services %q; want one invisible change", check, changes, txn.Changed())
		}

		// The same report again changes nothing.
		after, result := apply(t, next, report(check, registry.Unhealthy, "timed out"))
		if result.Changed || next.Service("payments") != after.Service("payments") {
			t.Errorf("check %q: got %+v; want no change", check, result)
		}
	}
}

func TestReportHealthErrors(t *testing.T) {
	wantInvalid(t, report("", registry.Warning, "").Validate(), "status")
	wantInvalid(t, report("http", registry.Warning, "").Validate(), "")
	wantInvalid(t, report("", "", "").Validate(), "status")
	wantInvalid(t, report("", "passing", "").Validate(), "status")
	wantInvalid(t, report("", registry.StatusAny, "").Validate(), "status")
	wantInvalid(t, report("", registry.Healthy, strings.Repeat("x", 4_097)).Validate(), "output")
	wantInvalid(t, report("", registry.Healthy, "\xff").Validate(), "output")

	_, err := stateAfter(t, register(checked())).Txn().Apply(2, report("tcp", registry.Healthy, ""))
	if !errors.Is(err, registry.ErrCheckNotFound) {
		t.Errorf("unknown check: got %v; want ErrCheckNotFound", err)
	}
	_, err = catalog.NewState().Txn().Apply(2, report("", registry.Healthy, ""))
	if !errors.Is(err, registry.ErrInstanceNotFound) {
		t.Errorf("unknown instance: got %v; want ErrInstanceNotFound", err)
	}
}

func TestSetMaintenance(t *testing.T) {
	set := func(enabled bool, reason string) operation.SetMaintenance {
		return operation.SetMaintenance{Service: "payments", ID: "p1",
			Maintenance: registry.Maintenance{Enabled: enabled, Reason: reason}}
	}
	s := stateAfter(t, register(instance()))
	for _, step := range []struct {
		op      operation.SetMaintenance
		want    registry.Maintenance
		changed bool
	}{
		{set(false, ""), registry.Maintenance{}, false},
		{set(false, "a reason for nothing"), registry.Maintenance{}, false},
		{set(true, "deploy"), registry.Maintenance{Enabled: true, Reason: "deploy"}, true},
		{set(true, "deploy"), registry.Maintenance{Enabled: true, Reason: "deploy"}, false},
		{set(true, "still"), registry.Maintenance{Enabled: true, Reason: "still"}, true},
		{set(false, "done"), registry.Maintenance{}, true},
	} {
		before := s.Service("payments")
		var result operation.Result
		s, result = apply(t, s, step.op)
		i, service := result.Instance, s.Service("payments")
		if i.Maintenance != step.want || result.Changed != step.changed || i.Status != registry.Healthy {
			t.Errorf("%+v: got %+v; want %+v, changed %t", step.op, result, step.want, step.changed)
		}
		if i.Discoverable() == step.want.Enabled || (service.Healthy() == 1) == step.want.Enabled {
			t.Errorf("%+v: discoverable %t, %d healthy; want it discoverable only without a maintenance",
				step.op, i.Discoverable(), service.Healthy())
		}
		if step.changed && i.ModifyIndex != s.Index() || !step.changed && service != before {
			t.Errorf("%+v: at index %d of %d; want a new index only for a change", step.op, i.ModifyIndex, s.Index())
		}
	}
	if _, err := catalog.NewState().Txn().Apply(1, set(true, "")); !errors.Is(err, registry.ErrInstanceNotFound) {
		t.Errorf("unknown instance: got %v; want ErrInstanceNotFound", err)
	}
	wantInvalid(t, set(true, strings.Repeat("x", 1_024)).Validate(), "")
	wantInvalid(t, set(true, strings.Repeat("x", 1_025)).Validate(), "reason")
}

func update(check string, status registry.Status) operation.UpdateCheck {
	return operation.UpdateCheck{Service: "payments", ID: "p1", Incarnation: 1, Check: check,
		Report: registry.Report{Status: status}}
}

func TestUpdateCheck(t *testing.T) {
	two := instance(func(i *registry.Instance) {
		i.Checks = []registry.Check{{Type: registry.CheckTCP}, {Type: registry.CheckHTTP}}
	})
	preserved := update("tcp", registry.Warning)
	preserved.Preserved = true
	s := stateAfter(t, register(two))
	for n, step := range []struct {
		op        operation.Operation
		status    registry.Status
		preserved int
	}{
		{update("tcp", registry.Healthy), registry.Unknown, 0}, // the other check has no result
		{update("http", registry.Warning), registry.Healthy, 0},
		{update("http", registry.Unhealthy), registry.Unhealthy, 0},
		{update("tcp", registry.Unhealthy), registry.Unhealthy, 0},
		{update("http", registry.Healthy), registry.Unhealthy, 0},
		{preserved, registry.Healthy, 1},
		{preserved, registry.Healthy, 1},
		{update("tcp", registry.Warning), registry.Healthy, 0},
		{preserved, registry.Healthy, 1},
		{report("tcp", registry.Warning, ""), registry.Healthy, 0},
		{preserved, registry.Healthy, 1},
	} {
		var result operation.Result
		s, result = apply(t, s, step.op)
		if repeated := n == 6; result.Changed == repeated {
			t.Errorf("step %d: changed = %t; want the opposite", n, result.Changed)
		}
		service := s.Service("payments")
		if i := service.Get("p1"); i.Status != step.status || service.Preserved() != step.preserved ||
			(service.Healthy() == 1) != (step.status == registry.Healthy) {
			t.Errorf("step %d: got %s, %d preserved, %d healthy; want %+v",
				n, i.Status, service.Preserved(), service.Healthy(), step)
		}
	}
	s, _ = apply(t, s, operation.Deregister{Service: "payments", ID: "p1"})
	if got := s.Tombstone("payments").Preserved(); got != 0 {
		t.Errorf("deregistered: %d preserved; want 0", got)
	}
}

func TestOutdatedUpdateCheckHasNoEffect(t *testing.T) {
	moved := checked()
	moved.Port++
	for name, c := range map[string]struct {
		state *catalog.State
		check string
	}{
		"another registration": {stateAfter(t, register(checked()), register(moved)), "http"},
		"removed check":        {stateAfter(t, register(checked())), "removed"},
		"removed instance":     {catalog.NewState(), "http"},
	} {
		after, result := apply(t, c.state, update(c.check, registry.Unhealthy))
		if result.Changed || after.Service("payments") != c.state.Service("payments") {
			t.Errorf("%s: got %+v; want no change", name, result)
		}
	}
}

func TestStatusIsTheWorst(t *testing.T) {
	const h, w, k, u = registry.Healthy, registry.Warning, registry.Unknown, registry.Unhealthy
	for _, c := range []struct {
		reported registry.Status
		checks   []registry.Status // empty if there is no result
		want     registry.Status
	}{
		{"", nil, h}, {h, nil, h}, {k, nil, k}, {u, nil, u},
		{"", []registry.Status{""}, k}, {h, []registry.Status{""}, k}, {u, []registry.Status{""}, u},
		{"", []registry.Status{h, ""}, k}, {"", []registry.Status{h, h}, h}, {"", []registry.Status{h, w}, h},
		{"", []registry.Status{h, k}, k}, {"", []registry.Status{u, ""}, u}, {h, []registry.Status{w, u}, u},
		{u, []registry.Status{h, h}, u}, {k, []registry.Status{h, u}, u},
	} {
		i := instance(func(i *registry.Instance) {
			for n := range c.checks {
				i.Checks = append(i.Checks, registry.Check{Name: fmt.Sprint(n), Type: registry.CheckTCP})
			}
		})
		ops := []operation.Operation{register(i)}
		if c.reported != "" {
			ops = append(ops, report("", c.reported, ""))
		}
		for n, status := range c.checks {
			if status != "" {
				ops = append(ops, report(fmt.Sprint(n), status, ""))
			}
		}
		service := stateAfter(t, ops...).Service("payments")
		got := service.Get("p1")
		if got.Status != c.want || got.Discoverable() != (c.want == h) || (service.Healthy() == 1) != (c.want == h) {
			t.Errorf("reported %q, checks %q: got %s, want %s", c.reported, c.checks, got.Status, c.want)
		}
	}

	txn := catalog.NewState().Txn() // A restored check may have no status.
	i := checked()
	txn.Restore(&i)
	if results, err := txn.Apply(1, report("", h, "")); err != nil || results[0].Instance.Status != k {
		t.Errorf("restored: got %+v, %v; want the status unknown", results, err)
	}
}
