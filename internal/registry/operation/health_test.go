package operation_test

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil/sample"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

func TestReportHealth(t *testing.T) {
	for _, check := range []string{"", "http"} {
		s, result := apply(t, stateAfter(t, sample.Register(sample.Checked())),
			sample.Report(check, registry.Unhealthy, "refused"))
		if i := result.Instance; !result.Changed || i.ModifyIndex != 2 || i.CreateIndex != 1 || i.Incarnation != 1 ||
			i.Status != registry.Unhealthy || s.Service("payments").Index() != 2 {
			t.Errorf("check %q: got %+v; want an unhealthy instance, modified at index 2", check, result)
		}

		// Watchers do not see a change of the output alone.
		txn := s.Txn()
		results, err := txn.Apply(3, sample.Report(check, registry.Unhealthy, "timed out"))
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
			t.Errorf("check %q: the instance is at %d, the service at %d, the state at %d; want 2, 2 and 3", check,
				i.ModifyIndex,
				next.Service("payments").Index(), next.Index())
		}
		changes := slices.Collect(txn.ChangesFrom(0))
		if len(changes) != 1 || changes[0].Visible() || !reflect.DeepEqual(changes[0].New, i) ||
			len(txn.Changed()) != 0 {
			t.Errorf("check %q: changes %+v of services %q; want one invisible change", check, changes, txn.Changed())
		}

		// The same report again changes nothing.
		after, result := apply(t, next, sample.Report(check, registry.Unhealthy, "timed out"))
		if result.Changed || next.Service("payments") != after.Service("payments") {
			t.Errorf("check %q: got %+v; want no change", check, result)
		}
	}
}

func TestReportHealthErrors(t *testing.T) {
	sample.WantInvalid(t, sample.Report("", registry.Warning, "").Validate(), "status")
	sample.WantInvalid(t, sample.Report("http", registry.Warning, "").Validate(), "")
	sample.WantInvalid(t, sample.Report("", "", "").Validate(), "status")
	sample.WantInvalid(t, sample.Report("", "passing", "").Validate(), "status")
	sample.WantInvalid(t, sample.Report("", registry.StatusAny, "").Validate(), "status")
	sample.WantInvalid(t, sample.Report("", registry.Healthy, strings.Repeat("x", 4_097)).Validate(), "output")
	sample.WantInvalid(t, sample.Report("", registry.Healthy, "\xff").Validate(), "output")

	_, err := stateAfter(t, sample.Register(sample.Checked())).Txn().
		Apply(2, sample.Report("tcp", registry.Healthy, ""))
	if !errors.Is(err, registry.ErrCheckNotFound) {
		t.Errorf("unknown check: got %v; want ErrCheckNotFound", err)
	}
	_, err = catalog.NewState().Txn().Apply(2, sample.Report("", registry.Healthy, ""))
	if !errors.Is(err, registry.ErrInstanceNotFound) {
		t.Errorf("unknown instance: got %v; want ErrInstanceNotFound", err)
	}
}

func update(check string, status registry.Status) operation.UpdateCheck {
	return operation.UpdateCheck{Service: "payments", ID: "p1", Incarnation: 1, Check: check,
		Report: registry.Report{Status: status}}
}

func TestUpdateCheck(t *testing.T) {
	two := sample.Instance(func(i *registry.Instance) {
		i.Checks = []registry.Check{{Type: registry.CheckTCP}, {Type: registry.CheckHTTP}}
	})
	preserved := update("tcp", registry.Warning)
	preserved.Preserved = true
	s := stateAfter(t, sample.Register(two))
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
		{sample.Report("tcp", registry.Warning, ""), registry.Healthy, 0},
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
	moved := sample.Checked()
	moved.Port++
	for name, c := range map[string]struct {
		state *catalog.State
		check string
	}{
		"another registration": {stateAfter(t, sample.Register(sample.Checked()), sample.Register(moved)), "http"},
		"removed check":        {stateAfter(t, sample.Register(sample.Checked())), "removed"},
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
		i := sample.Instance(func(i *registry.Instance) {
			for n := range c.checks {
				i.Checks = append(i.Checks, registry.Check{Name: fmt.Sprint(n), Type: registry.CheckTCP})
			}
		})
		ops := []operation.Operation{sample.Register(i)}
		if c.reported != "" {
			ops = append(ops, sample.Report("", c.reported, ""))
		}
		for n, status := range c.checks {
			if status != "" {
				ops = append(ops, sample.Report(fmt.Sprint(n), status, ""))
			}
		}
		service := stateAfter(t, ops...).Service("payments")
		got := service.Get("p1")
		if got.Status != c.want || got.Discoverable() != (c.want == h) || (service.Healthy() == 1) != (c.want == h) {
			t.Errorf("reported %q, checks %q: got %s, want %s", c.reported, c.checks, got.Status, c.want)
		}
	}

	txn := catalog.NewState().Txn() // A restored check may have no status.
	i := sample.Checked()
	txn.Restore(&i)
	if results, err := txn.Apply(1, sample.Report("", h, "")); err != nil || results[0].Instance.Status != k {
		t.Errorf("restored: got %+v, %v; want the status unknown", results, err)
	}
}

func TestExpiredTTLCheckStoresAReasonAndNoText(t *testing.T) {
	i := sample.Checked(func(c *registry.Check) { *c = sample.CheckOfType(registry.CheckTTL) })
	old, err := sample.Register(i).Next(nil, registry.Revision{Index: 1})
	if err != nil {
		t.Fatal(err)
	}
	lease := operation.LeaseName{Service: old.Service, ID: old.ID, Check: old.Checks[0].Name, Index: 1}
	next, err := operation.ExpireLease{LeaseName: lease}.Next(old, registry.Revision{Index: 2})
	if err != nil {
		t.Fatal(err)
	}
	if c := next.Checks[0]; c.Reason != registry.ReasonTTLExpired || c.Output != "" {
		t.Errorf("got the reason %q and the output %q, want ttl_expired and no output", c.Reason, c.Output)
	}
	if got, want := next.Problem(), `check "ttl" is failing: "TTL expired: no heartbeat for 1m"`; got != want {
		t.Errorf("the problem is %q, want %q", got, want)
	}
}

func TestUpdateCheckRefusesAnUnknownReason(t *testing.T) {
	op := update("tcp", registry.Unhealthy)
	op.Reason = "no response"
	sample.WantInvalid(t, op.Validate(), "reason")
}
