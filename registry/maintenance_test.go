package registry_test

import (
	"errors"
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
			i, _ := r.Instance("web", id)
			return i.Maintenance.Enabled
		}
		for _, id := range []string{"early", "ended", "late"} {
			start(id)
			if err := errors.Join(r.SetMaintenance("web", id, registry.Maintenance{Enabled: true}), r.Deregister("web", id)); err != nil {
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
