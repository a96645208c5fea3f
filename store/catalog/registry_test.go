package catalog_test

import (
	"context"
	"fmt"
	"reflect"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil/sample"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// Users test their applications with a [registry.Registry], so it must behave like a server.
func TestRegistryAgreesWithCatalog(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		rapid.SyncTest(t, func(t *rapid.T) {
			reg, state := registry.New(), catalog.NewState()
			for range 60 {
				time.Sleep(pick(t, "pause", time.Second, time.Second, time.Hour, 12*time.Hour))
				txn, index := state.Txn(), reg.Index()+1
				txn.SetTime(time.Now())
				op, got := callRegistry(t, reg)
				want := op.Validate()
				if want == nil {
					_, want = txn.Apply(index, op)
				}
				if fmt.Sprint(got) != fmt.Sprint(want) {
					t.Fatalf("%+v: the registry returns %v, want %v like the catalog", op, got, want)
				}
				state = txn.Commit()
				wantSameService(t, reg, state, "a")
				wantSameService(t, reg, state, "ab")
			}
		})
	})
}

// callRegistry calls a random method. It returns the operation that does the same, and the error of the method.
func callRegistry(t *rapid.T, reg *registry.Registry) (operation.Operation, error) {
	service, id := pick(t, "service", "a", "a", "ab"), pick(t, "id", "1", "1", "10", "not valid")
	switch pick(t, "method", "register", "maintenance", "deregister", "report") {
	case "register":
		i := randomDocument(t, service, id)
		i.RegistrationID = pick(t, "process", "", "first", "second")
		_, err := reg.Register(i)
		return sample.Register(i), err
	case "maintenance":
		m := registry.Maintenance{Enabled: pick(t, "enabled", true, false), Reason: pick(t, "reason", "", "r", "\n")}
		return operation.SetMaintenance{Service: service, ID: id, Maintenance: m}, reg.SetMaintenance(service, id, m)
	case "deregister":
		return operation.Deregister{Service: service, ID: id}, reg.Deregister(service, id)
	default:
		check, status := pick(t, "check", "", "x"),
			pick(t, "status", registry.Healthy, registry.Unhealthy, registry.Warning)
		r := registry.Report{Status: status, Output: pick(t, "output", "", "o")}
		return operation.ReportHealth{Service: service, ID: id, Check: check, Report: r},
			reg.ReportHealth(service, id, check, r)
	}
}

func wantSameService(t *rapid.T, reg *registry.Registry, state *catalog.State, name string) {
	want := registry.Snapshot{Service: name}
	if s := state.Service(name); s != nil {
		want = snapshotOf(s)
	}
	var got registry.Snapshot
	for got = range reg.Watch(context.Background(), name) {
		break
	}
	if !reflect.DeepEqual(want, got) { // Much faster than cmp.
		t.Fatalf("the service differs (-catalog +registry):\n%s", cmp.Diff(want, got))
	}
}
