// Package sample provides sample instances and operations for tests. It also enumerates the fields
// of instances and policies, so that tests can detect code that fails to handle a newly added
// field.
package sample

import (
	"errors"
	"testing"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
)

// Instance returns a valid, normalized instance after the edits.
func Instance(edits ...func(*registry.Instance)) registry.Instance {
	i := registry.Instance{Service: "payments", ID: "p1", Address: "10.0.0.7", Port: 8080}
	for _, edit := range edits {
		edit(&i)
	}
	return i.Normalize()
}

// Named returns an instance with a service and an ID.
func Named(service, id string) registry.Instance {
	return Instance(func(i *registry.Instance) { i.Service, i.ID = service, id })
}

// Checked returns an instance with one HTTP check after the edits.
func Checked(edits ...func(*registry.Check)) registry.Instance {
	c := registry.Check{Type: registry.CheckHTTP}
	for _, edit := range edits {
		edit(&c)
	}
	return Instance(func(i *registry.Instance) { i.Checks = []registry.Check{c} })
}

// WantInvalid checks that err is about a field, or nil if the field is empty.
func WantInvalid(t testing.TB, err error, field string) {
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

// Register returns the registration of an instance.
func Register(i registry.Instance) operation.Register { return operation.Register{Instance: i} }

// Report returns a report about instance p1 of payments, or about one of its checks.
func Report(check string, status registry.Status, output string) operation.ReportHealth {
	return operation.ReportHealth{Service: "payments", ID: "p1", Check: check,
		Report: registry.Report{Status: status, Output: output}}
}
