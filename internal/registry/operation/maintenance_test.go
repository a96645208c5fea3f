package operation_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil/sample"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

func TestSetMaintenance(t *testing.T) {
	set := func(enabled bool, reason string) operation.SetMaintenance {
		return operation.SetMaintenance{Service: "payments", ID: "p1",
			Maintenance: registry.Maintenance{Enabled: enabled, Reason: reason}}
	}
	s := stateAfter(t, sample.Register(sample.Instance()))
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
		if (step.changed && i.ModifyIndex != s.Index()) || (!step.changed && service != before) {
			t.Errorf("%+v: at index %d of %d; want a new index only for a change", step.op, i.ModifyIndex, s.Index())
		}
	}
	if _, err := catalog.NewState().Txn().Apply(1, set(true, "")); !errors.Is(err, registry.ErrInstanceNotFound) {
		t.Errorf("unknown instance: got %v; want ErrInstanceNotFound", err)
	}
	sample.WantInvalid(t, set(true, strings.Repeat("x", 1_024)).Validate(), "")
	sample.WantInvalid(t, set(true, strings.Repeat("x", 1_025)).Validate(), "reason")
}
