package registry_test

import (
	"errors"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/testutil/sample"
	"github.com/musterhq/muster/registry"
)

func TestRetainedMaintenanceEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := registry.New()
		start := func(id string) (inMaintenance bool) {
			if _, err := r.Register(registry.Instance{
				Service: "web", ID: id, Address: "127.0.0.1", Port: 80,
			}); err != nil {
				t.Fatal(err)
			}
			i, _ := r.Instance("web", id)
			return i.Maintenance.Enabled
		}
		for _, id := range []string{"early", "ended", "late"} {
			start(id)
			if err := errors.Join(r.SetMaintenance("web", id, registry.Maintenance{Enabled: true}),
				r.Deregister("web", id)); err != nil {
				t.Fatal(err)
			}
		}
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
	})
}

func TestOldestRetainedMaintenanceEndsAtTheLimit(t *testing.T) {
	r := registry.New()
	for n := range 10_001 {
		id := strconv.Itoa(n)
		_, err := r.Register(sample.Named("web", id))
		err = errors.Join(err, r.SetMaintenance("web", id, registry.Maintenance{Enabled: true}),
			r.Deregister("web", id))
		if err != nil {
			t.Fatal(err)
		}
	}
	for id, want := range map[string]error{"0": registry.ErrInstanceNotFound, "1": nil, "10000": nil} {
		if err := r.SetMaintenance("web", id, registry.Maintenance{}); !errors.Is(err, want) {
			t.Errorf("ending the maintenance of %s: got %v, want %v", id, err, want)
		}
	}
}
