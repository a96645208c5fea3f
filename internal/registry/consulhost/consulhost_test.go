package consulhost_test

import (
	"errors"
	"testing"

	"github.com/musterhq/muster/internal/registry/consulhost"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
)

// These IDs are stored, so they must not change.
func TestInstanceID(t *testing.T) {
	for _, test := range []struct{ id, host, want string }{
		{"web", "127.0.0.7", "web:127.0.0.7"},
		{"web", "::1", "web:::1-e8143dae9ffec2ac"},
		{"my web", "db.local", "my_web:db_local-b6e396220987b295"},
	} {
		if got := consulhost.InstanceID(test.id, test.host); got != test.want {
			t.Errorf("%q on %q has the ID %q, want %q", test.id, test.host, got, test.want)
		}
	}
}

func TestRegistrationMustFitItsHost(t *testing.T) {
	for _, test := range []struct {
		service, id, consulID string
		want                  error
	}{
		{"web", "w1:alpha", "w1", nil},
		{"web", "w1:beta", "w1", registry.ErrInvalid},
		{registry.HostService, "host:alpha", "host", nil},
		{registry.HostService, "w1:alpha", "w1", registry.ErrInvalid},
	} {
		i := registry.Instance{Service: test.service, ID: test.id, Address: "127.0.0.7", Weight: 1}
		i.Consul = &registry.Consul{Host: "alpha", ID: test.consulID}
		if err := (operation.Register{Instance: i}).Validate(); !errors.Is(err, test.want) {
			t.Errorf("%s of %s: got %v, want %v", test.id, test.service, err, test.want)
		}
	}
}

func TestInstanceStoresOnlyTheNameOfTheFailingHostCheck(t *testing.T) {
	record := &registry.Instance{Checks: []registry.Check{
		{Name: "load", Status: registry.Warning},
		{Name: "disk", Status: registry.Unhealthy},
	}}
	i := &registry.Instance{Consul: &registry.Consul{}}
	consulhost.Apply(i, record)
	if i.FailingHostCheck != "disk" {
		t.Errorf("the failing check is %q, want disk", i.FailingHostCheck)
	}
	if got, want := i.Problem(), `host check "disk" is not passing`; got != want {
		t.Errorf("the problem is %q, want %q", got, want)
	}
}
