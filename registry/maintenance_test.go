package registry_test

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/registry"
)

func TestRetainedMaintenanceEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := registry.New()
		start := func(id string) (inMaintenance bool) {
			if _, err := r.Register(registry.Instance{Service: "web", ID: id, Address: "127.0.0.1", Port: 80}); err != nil {
				t.Fatal(err)
			}
			return r.State().Service("web").Get(id).Maintenance.Enabled
		}
		for _, id := range []string{"early", "ended", "gone", "late"} {
			start(id)
			if err := errors.Join(r.SetMaintenance("web", id, registry.Maintenance{Enabled: true}), r.Deregister("web", id)); err != nil {
				t.Fatal(err)
			}
		}
		before := r.State()
		if err := r.SetMaintenance("web", "ended", registry.Maintenance{}); err != nil || start("ended") {
			t.Errorf("the operator can't end the maintenance: %v", err)
		}
		time.Sleep(24*time.Hour - time.Second)
		if !start("early") {
			t.Error("the maintenance has ended early")
		}
		time.Sleep(time.Second)
		if start("late") {
			t.Error("the maintenance has not ended")
		}
		if err := r.Deregister("web", "early"); err != nil || len(r.State().Retained()) != 1 {
			t.Errorf("%d are retained, want 1: %v", len(r.State().Retained()), err)
		}
		if before.Retained()[1].ID != "ended" {
			t.Error("an earlier state has changed")
		}
	})
}

func TestExpiredInstanceRetainsMaintenanceWithinTheLimit(t *testing.T) {
	var full []*registry.RetainedMaintenance
	for n := range registry.MaxRetained {
		full = append(full, &registry.RetainedMaintenance{Service: "web", ID: fmt.Sprintf("%05d", n), Until: registry.Time(1 + n)})
	}
	txn := registry.NewState().Txn()
	txn.RestoreRetained(full)
	lease := registry.LeaseName{Service: "payments", ID: "p1", Index: 1}
	for n, op := range []registry.Operation{
		register(instance(func(i *registry.Instance) { i.Lease = &registry.Lease{} })),
		registry.SetMaintenance{Service: "payments", ID: "p1", Maintenance: registry.Maintenance{Enabled: true}},
		registry.ExpireLease{LeaseName: lease},
		registry.DeregisterExpired{LeaseName: lease},
	} {
		if _, err := txn.Apply(uint64(n+1), op); err != nil {
			t.Fatal(err)
		}
	}
	if got := txn.Commit().Retained(); len(got) != len(full) || got[0].ID != "p1" || got[1] != full[1] {
		t.Errorf("%d are retained, beginning with %+v and %+v", len(got), got[0], got[1])
	}
}
