package condition_test

import (
	"fmt"
	"testing"

	"github.com/musterhq/muster/node/condition"
	"github.com/musterhq/muster/registry"
)

func TestFailedPlace(t *testing.T) {
	withCluster(t, func(c *cluster) {
		for machine, zone := range []string{"a", "a", "b"} {
			for _, service := range []string{"cart", "shop", "web"} {
				c.register(service, fmt.Sprint(machine), func(i *registry.Instance) {
					i.Address, i.Zone = fmt.Sprint("127.0.0.", machine+1), zone
				})
			}
		}
		for _, step := range []struct{ service, id, want string }{
			{"cart", "0", ""},
			{"shop", "0", ""}, // The machine still runs web.
			{"web", "0", "machine 127.0.0.1: 3 instances"},
			{"cart", "1", "machine 127.0.0.1: 3 instances"},
			{"shop", "1", "machine 127.0.0.1: 3 instances"},
			{"web", "1", "zone a: 6 instances"},
		} {
			c.setHealth(step.service, step.id, registry.Unhealthy)
			got := ""
			if p := c.list(condition.Query{}).FailedPlace; p != nil {
				got = fmt.Sprintf("%s %s: %d instances", p.Kind, p.Name, p.Instances)
			}
			if got != step.want {
				t.Errorf("after the failure of %s %s: got %q, want %q", step.service, step.id, got, step.want)
			}
		}
	})
}
