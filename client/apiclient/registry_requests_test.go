package apiclient

import (
	"encoding/json"
	"reflect"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/registry"
)

// Fields that the server owns, and fields in the path.
var (
	ownedByRegistry = []string{
		"Status",
		"Reported",
		"Maintenance",
		"CreateIndex",
		"ModifyIndex",
		"Incarnation",
		"Expired",
		"LeaseIndex",
		"Superseded",
		"Output",
		"Preserved",
		"StatusSince",
		"ChangedAt",
		"HostFailure",
		"MaintenanceBy",
		"Consul",
	}
	inThePath = []string{"Service", "ID", "DisplayName"}
)

func TestRegistrationContainsAllFieldsOfClients(t *testing.T) {
	var want registry.Instance
	fill(reflect.ValueOf(&want).Elem(), append(slices.Clone(ownedByRegistry), inThePath...))

	body, err := json.Marshal(registrationOf(want))
	if err != nil {
		t.Fatal(err)
	}
	var got registry.Instance
	if err := json.Unmarshal(body, &got); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("registration (-want +got):\n%s", diff)
	}
}

func TestRegistrationOmitsResultsOfChecks(t *testing.T) {
	var withResult, want registry.Check
	fill(reflect.ValueOf(&withResult).Elem(), nil)
	fill(reflect.ValueOf(&want).Elem(), ownedByRegistry)

	body, err := json.Marshal(registrationOf(registry.Instance{Checks: []registry.Check{withResult}}).Checks[0])
	if err != nil {
		t.Fatal(err)
	}
	var got registry.Check
	if err := json.Unmarshal(body, &got); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("check (-want +got):\n%s", diff)
	}
}

// fill sets every field, so that the test fails if a new field is missing in the registration.
func fill(v reflect.Value, except []string) {
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			if !slices.Contains(except, v.Type().Field(i).Name) {
				fill(v.Field(i), except)
			}
		}
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem(), except)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0), except)
	case reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(reflect.ValueOf("key"), reflect.ValueOf("value"))
	case reflect.String:
		v.SetString("text")
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Uint64:
		v.SetUint(7)
	default:
		v.SetInt(7)
	}
}
