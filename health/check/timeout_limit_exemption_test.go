package check

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
)

// strictCheck fails at its first timeout, as the checks of Consul's API do.
func strictCheck(timeout time.Duration) registry.Check {
	c := tcpCheck()
	c.Fall, c.Timeout = 1, registry.Duration(timeout)
	return c
}

func TestTimeoutsAreNotLimitedWhileAThirdResponds(t *testing.T) {
	for _, test := range []struct{ nodes, instances, dead, want int }{
		{3, 1, 1, 1}, {3, 2, 1, 1}, {3, 2, 2, 1}, {3, 3, 2, 2}, {3, 3, 3, 1}, {3, 4, 3, 1},
		{1, 30, 20, 20}, {5, 30, 20, 20}, {5, 30, 21, 6}, {3, 30, 30, 6},
	} {
		for _, check := range []registry.Check{tcpCheck(), strictCheck(time.Second), strictCheck(checkInterval)} {
			runCluster(t, test.nodes, func(c *testCluster) {
				c.register(test.instances, check)
				time.Sleep(checkInterval) // The second run of a new check can be late.
				c.setFirst(test.dead, timedOut)
				single := time.Duration(check.Fall)*checkInterval + 2*time.Duration(check.Timeout)
				time.Sleep(single + checkInterval + time.Second)
				if got := c.count(registry.Unhealthy); got != test.want {
					t.Errorf("%+v, fall %d, timeout %s: %d instances are unhealthy", test, check.Fall,
						check.Timeout, got)
				}
			})
		}
	}
}

func TestDeadZoneOfALargeServiceLeaves(t *testing.T) {
	runCluster(t, 3, func(c *testCluster) {
		perZone := testutil.ShortOr(70, 700)
		for n := range 3 * perZone {
			c.add(fmt.Sprint("zone", n%3, "-", n), strictCheck(time.Second))
		}
		time.Sleep(checkInterval + time.Second)
		c.setResponse(func(_, instance string) probe.Result {
			if strings.HasPrefix(instance, "zone0") {
				return timedOut
			}
			return passed
		})
		time.Sleep(3 * checkInterval)
		c.expect(registry.Unhealthy, perZone)
	})
}

func TestExpiredInstancesAndThoseInMaintenanceDoNotCount(t *testing.T) {
	for name, takeOut := range map[string]func(c *testCluster, id string) operation.Operation{
		"expired": func(c *testCluster, id string) operation.Operation {
			next := *c.instance(id).Clone()
			next.Lease = &registry.Lease{TTL: registry.Duration(time.Second)}
			_, _ = c.apply(operation.Register{Instance: next.Normalize()})
			return operation.ExpireLease{
				Service: "payments", ID: id, Index: c.current().Index(),
			}
		},
		"maintenance": func(_ *testCluster, id string) operation.Operation {
			return operation.SetMaintenance{
				Service: "payments", ID: id, Maintenance: registry.Maintenance{Enabled: true},
			}
		},
	} {
		// Six of nine instances do not count. They are dead in the first test, and the only ones that respond in the
		// second.
		for _, test := range []struct{ firstOut, dead, left int }{{0, 8, 1}, {3, 3, 2}} {
			runCluster(t, 3, func(c *testCluster) {
				c.register(9, tcpCheck())
				for n := range 6 {
					if _, err := c.apply(takeOut(c, instanceID(test.firstOut+n))); err != nil {
						c.Fatal(err)
					}
				}
				c.setFirst(test.dead, timedOut)
				time.Sleep(5 * checkInterval)
				if got := c.current().Service("payments").Healthy(); got != test.left {
					t.Errorf("%s, %+v: %d instances are left", name, test, got)
				}
			})
		}
	}
}

func TestResponsesToConfirmationsCount(t *testing.T) {
	runCluster(t, 3, func(c *testCluster) {
		c.register(30, tcpCheck())
		c.isolate("n3")
		time.Sleep(time.Minute)
		c.setResponse(func(node, instance string) probe.Result {
			if node == "n3" || instance < instanceID(20) {
				return timedOut
			}
			return passed
		})
		time.Sleep(4 * checkInterval)
		c.expect(registry.Unhealthy, 20)
	})
}

func TestReturningNetworkTakesOutNothing(t *testing.T) {
	runCluster(t, 3, func(c *testCluster) {
		c.register(60, strictCheck(4900*time.Millisecond))
		c.setFirst(60, timedOut)
		time.Sleep(3 * checkInterval)
		c.setFirst(0, passed)
		time.Sleep(3 * checkInterval)
		if n := len(c.transitions()); n != 2*12 {
			t.Errorf("%d transitions; want a fifth of 60 instances to leave and return", n)
		}
	})
}

func TestInstanceWithACheckThatTimesOutDoesNotCountAsResponding(t *testing.T) {
	testScheduler(t, SchedulerConfig{}, func(s *schedulerTest) {
		s.apply(register("a", func(i *registry.Instance) {
			i.Checks = append(i.Checks, registry.Check{Name: "blocked", Type: registry.CheckTCP})
		}))
		_, runs := s.after(time.Second)
		for _, r := range runs {
			s.scheduler.recordResponse(&r, r.Check.Name != "blocked")
		}
		if counts, _ := s.scheduler.countResponses([]ResponseQuery{
			{runs[0].Instance.Service, time.Hour},
		}); counts[0] != 0 {
			t.Errorf("%d instances have responded, want 0", counts[0])
		}
	})
}
