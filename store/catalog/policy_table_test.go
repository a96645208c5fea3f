package catalog_test

import (
	"errors"
	"strconv"
	"testing"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

func TestPoliciesCanBeChangedAtTheirLimit(t *testing.T) {
	txn := catalog.NewState().Txn()
	set := func(n int) error {
		return txn.SetPolicy(1, strconv.Itoa(n), &registry.Policy{Service: strconv.Itoa(n)})
	}
	for n := range api.MaxPolicies {
		if err := set(n); err != nil {
			t.Fatal(err)
		}
	}
	if err := set(api.MaxPolicies); !errors.Is(err, registry.ErrInvalid) {
		t.Errorf("got %v for one more policy", err)
	}
	if err := errors.Join(set(1), txn.SetPolicy(1, "2", nil), set(api.MaxPolicies)); err != nil {
		t.Error(err)
	}
}
