package catalog_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// instance returns a valid, normalized instance after the edits.
func instance(edits ...func(*registry.Instance)) registry.Instance {
	i := registry.Instance{Service: "payments", ID: "p1", Address: "10.0.0.7", Port: 8080}
	for _, edit := range edits {
		edit(&i)
	}
	return i.Normalize()
}

// checked returns an instance with one HTTP check after the edits.
func checked(edits ...func(*registry.Check)) registry.Instance {
	c := registry.Check{Type: registry.CheckHTTP}
	for _, edit := range edits {
		edit(&c)
	}
	return instance(func(i *registry.Instance) { i.Checks = []registry.Check{c} })
}

// wantInvalid checks that err is about a field, or nil if the field is empty.
func wantInvalid(t testing.TB, err error, field string) {
	t.Helper()
	if field == "" {
		if err != nil {
			t.Errorf("got error %v, want none", err)
		}
		return
	}
	invalid, ok := errors.AsType[*registry.InvalidError](err)
	if !ok || !errors.Is(err, registry.ErrInvalid) || invalid.Field != field || invalid.Reason == "" {
		t.Errorf("got %T %v, want an InvalidError for %s", err, err, field)
	}
}

// named returns an instance with a service and an ID.
func named(service, id string) registry.Instance {
	return instance(func(i *registry.Instance) { i.Service, i.ID = service, id })
}

func register(i registry.Instance) operation.Register { return operation.Register{Instance: i} }

// report returns a report about instance p1 of payments, or about one of its checks.
func report(check string, status registry.Status, output string) operation.ReportHealth {
	return operation.ReportHealth{Service: "payments", ID: "p1", Check: check,
		Report: registry.Report{Status: status, Output: output}}
}

// apply applies an operation at the next index.
func apply(t testing.TB, s *catalog.State, op operation.Operation) (*catalog.State, operation.Result) {
	t.Helper()
	txn := s.Txn()
	results, err := txn.Apply(s.Index()+1, op)
	if err != nil {
		t.Fatalf("%T: %v", op, err)
	}
	return txn.Commit(), results[0]
}

// stateAfter applies operations to an empty state, at the indexes from 1 on.
func stateAfter(t testing.TB, ops ...operation.Operation) *catalog.State {
	t.Helper()
	s := catalog.NewState()
	for _, op := range ops {
		s, _ = apply(t, s, op)
	}
	return s
}

func ids(instances []*registry.Instance) string {
	var all []string
	for _, i := range instances {
		all = append(all, i.ID)
	}
	return strings.Join(all, " ")
}

// snapshotOf returns a copy of a service.
func snapshotOf(s *catalog.Service) registry.Snapshot {
	snapshot := registry.Snapshot{Service: s.Name(), Index: s.Index()}
	for i := range s.Instances() {
		snapshot.Instances = append(snapshot.Instances, *i)
	}
	return snapshot
}
