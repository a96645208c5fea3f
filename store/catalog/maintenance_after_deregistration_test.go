package catalog_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil/sample"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/memlimit"
)

func TestRetainedMaintenanceEnds(t *testing.T) {
	s, now := catalog.NewState(), time.Unix(1, 0)
	do := func(op operation.Operation) *registry.Instance {
		t.Helper()
		txn := s.Txn()
		txn.SetTime(now)
		results, err := txn.Apply(s.Index()+1, op)
		if err != nil {
			t.Fatal(err)
		}
		s = txn.Commit()
		return results[0].Instance
	}
	start := func(id string) (inMaintenance bool) {
		return do(sample.Register(sample.Named("web", id))).Maintenance.Enabled
	}
	for _, id := range []string{"early", "ended", "gone", "late"} {
		start(id)
		do(operation.SetMaintenance{Service: "web", ID: id, Maintenance: registry.Maintenance{Enabled: true}})
		do(operation.Deregister{Service: "web", ID: id})
	}
	before := s
	if do(operation.SetMaintenance{Service: "web", ID: "ended"}); start("ended") {
		t.Error("the operator can't end the maintenance")
	}
	if now = now.Add(24*time.Hour - time.Second); !start("early") {
		t.Error("the maintenance has ended early")
	}
	if now = now.Add(time.Second); start("late") {
		t.Error("the maintenance has not ended")
	}
	// The clock of this leader was ahead. With the next leader, the time is right again.
	do(operation.Deregister{Service: "web", ID: "early"})
	if now = now.Add(-time.Hour); !start("gone") {
		t.Error("the deregistration of another instance has removed the maintenance")
	}
	if before.Retained()[1].ID != "ended" {
		t.Error("an earlier state has changed")
	}
}

func TestExpiredInstanceRetainsMaintenanceWithinTheLimit(t *testing.T) {
	var full []*catalog.RetainedMaintenance
	for n := range memlimit.Maintenances.Bytes(0) / (96 + len("web00000")) {
		full = append(full,
			&catalog.RetainedMaintenance{Service: "web", ID: fmt.Sprintf("%05d", n), Until: registry.Time(1 + n)})
	}
	txn := catalog.NewState().Txn()
	txn.RestoreRetained(full)
	lease := operation.LeaseName{Service: "payments", ID: "p1", Index: 1}
	for n, op := range []operation.Operation{
		sample.Register(sample.Instance(func(i *registry.Instance) { i.Lease = &registry.Lease{} })),
		operation.SetMaintenance{Service: "payments", ID: "p1", Maintenance: registry.Maintenance{Enabled: true}},
		operation.ExpireLease{LeaseName: lease},
		operation.DeregisterExpired{LeaseName: lease},
	} {
		if _, err := txn.Apply(uint64(n+1), op); err != nil {
			t.Fatal(err)
		}
	}
	if got := txn.Commit().Retained(); len(got) != len(full) || got[0].ID != "p1" || got[1] != full[1] {
		t.Errorf("%d are retained, beginning with %+v and %+v; want %d, beginning with p1 and 00001",
			len(got), got[0], got[1], len(full))
	}
}

// The maintenance of a host searches all instances, and other writes wait for it.
func BenchmarkSearchForAHostAmong100000(b *testing.B) {
	txn := catalog.NewState().Txn()
	for n := range 100_000 {
		i := sample.Named(fmt.Sprint("service", n/100), fmt.Sprint(n))
		i.Address = fmt.Sprintf("10.0.%d.%d", n%10_000/100, n%100)
		txn.Restore(&i)
	}
	s := txn.Commit()
	for b.Loop() {
		if found := s.Txn().OnMachine("10.0.0.7"); len(found) != 10 {
			b.Fatalf("found %d instances, want 10", len(found))
		}
	}
}
