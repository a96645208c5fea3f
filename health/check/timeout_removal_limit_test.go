package check

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/history"
)

func TestTimeoutsTakeOutAtMostAFifthPerMinute(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		runCluster(t, nodes, func(c *testCluster) {
			c.register(50, tcpCheck())
			c.setFirst(40, timedOut)
			time.Sleep(3*checkInterval + 15*time.Second)
			c.expect(registry.Unhealthy, 10)
			if preserved := c.current().Service("payments").Preserved(); preserved != 30 {
				t.Errorf("%d nodes: %d instances are preserved; want 30", nodes, preserved)
			}
			// New leaders must know what earlier ones did.
			for _, leader := range []string{"n1", fmt.Sprintf("n%d", nodes), "n1"} {
				c.elect(leader)
				time.Sleep(50 * time.Second)
			}
			c.expect(registry.Unhealthy, 10+8+6) // a fifth of those that were left, in each of three minutes
			var removed []int64
			for _, transition := range c.transitions() {
				if transition.Cause.Code == history.CauseCheckTimeout {
					removed = append(removed, transition.Time)
				}
			}
			for n := 10; n < len(removed); n++ {
				if d := time.Duration(removed[n] - removed[n-10]); d < time.Minute {
					t.Fatalf("%d nodes: 11 instances were taken out within %s; want at most 10 per minute", nodes, d)
				}
			}
			c.setFirst(0, passed)
			time.Sleep(time.Minute)
			c.expect(registry.Healthy, 50)
			if c.current().Service("payments").Preserved() != 0 {
				t.Error("instances that pass are preserved")
			}
		})
	}
}

func TestRemovalsOfServicesThatAreGoneAreForgotten(t *testing.T) {
	e := newEvaluatorTest(t)
	e.register("east", "i1")
	r, now := newRemovals(func(string, string, uint64) []*history.Transition { return nil }), time.Now()
	r.add(e.state, e.state.Service("payments").Get("i1"), now, false)
	if r.clean(catalog.NewState(), now.Add(removalWindow)); len(r.loaded)+len(r.groups) != 0 {
		t.Errorf("%d services and %d groups are kept, want none", len(r.loaded), len(r.groups))
	}
}

func TestTimeoutsTakeOutAFifthOfEachZone(t *testing.T) {
	e := newEvaluatorTest(t)
	e.register("east", instanceIDs(10)...)
	e.register("west", "w0", "w1", "w2")
	e.report(e.allTimeOut()...)
	s := e.state.Service("payments")
	if s.Healthy() != 13-2-1 || s.Preserved() != 10 {
		t.Fatalf("%d healthy, %d preserved; want 10 and 10", s.Healthy(), s.Preserved())
	}
	const want = "output; instance kept in rotation because a network problem is suspected: " +
		"many instances in the same service and zone are timing out at once"
	if c := e.instance("i009").Checks[0]; c.Status != registry.Warning || c.Explanation() != want {
		t.Errorf("%s: %s; want warning: %s", c.Status, c.Explanation(), want)
	}
	if e.report(e.allTimeOut()...) != 0 {
		t.Error("the same results cause another log entry")
	}
	other := e.result("i009", registry.Unhealthy, true)
	other.Output = "no route to host"
	if e.report(other) != 0 {
		t.Error("another output of a preserved instance causes a log entry")
	}

	// Other results end the preservation.
	for id, want := range map[string]registry.Status{
		"i007": registry.Unhealthy, "i008": registry.Healthy, "i009": registry.Warning,
	} {
		e.report(e.result(id, want, false))
		if i := e.instance(id); i.Preserved() || i.Checks[0].Status != want {
			t.Errorf("%s is %s, preserved: %t; want %s and not preserved", id, i.Checks[0].Status, i.Preserved(), want)
		}
	}
}

func TestOnlyTimeoutsOfHealthyInstancesAreLimited(t *testing.T) {
	e := newEvaluatorTest(t)
	e.register("", instanceIDs(10)...)
	for _, id := range instanceIDs(6) {
		e.report(e.result(id, registry.Unhealthy, false))
	}
	e.apply(operation.SetMaintenance{Service: "payments", ID: "i006", Maintenance: registry.Maintenance{Enabled: true}})
	e.apply(operation.ReportHealth{
		Service: "payments", ID: "i007", Report: registry.Report{Status: registry.Unhealthy},
	})
	e.report(e.allTimeOut()...)
	for i := range e.state.Service("payments").Instances() {
		if want := i.ID == "i009"; i.Preserved() != want { // i008 is the one that timeouts may take out.
			t.Errorf("%s: preserved = %t, want %t", i.ID, i.Preserved(), want)
		}
	}
}

// Ten instances of a service are in discovery. The others are registered, but do not raise the limit of two.
func TestOnlyInstancesInDiscoveryRaiseTheLimit(t *testing.T) {
	for name, takeOut := range map[string]func(e *evaluatorTest, id string) operation.Operation{
		"lease expired": func(e *evaluatorTest, id string) operation.Operation {
			next := *e.instance(id).Clone()
			next.Lease = &registry.Lease{TTL: registry.Duration(time.Second)}
			e.apply(operation.Register{Instance: next.Normalize()})
			return operation.ExpireLease{
				Service: "payments", ID: id, Index: e.state.Index(),
			}
		},
		"maintenance": func(_ *evaluatorTest, id string) operation.Operation {
			return operation.SetMaintenance{
				Service: "payments", ID: id, Maintenance: registry.Maintenance{Enabled: true},
			}
		},
		"reported unhealthy": func(_ *evaluatorTest, id string) operation.Operation {
			return operation.ReportHealth{
				Service: "payments", ID: id, Report: registry.Report{Status: registry.Unhealthy},
			}
		},
		"reported unknown": func(_ *evaluatorTest, id string) operation.Operation {
			return operation.ReportHealth{
				Service: "payments", ID: id, Report: registry.Report{Status: registry.Unknown},
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			e := newEvaluatorTest(t)
			e.register("", instanceIDs(40)...)
			for _, id := range instanceIDs(30) {
				e.apply(takeOut(e, id))
			}
			for minute, want := range []int{8, 7} {
				e.report(e.allTimeOut()...)
				if s := e.state.Service("payments"); s.Healthy() != want {
					t.Errorf("minute %d: %d instances are left, want %d", minute, s.Healthy(), want)
				}
				e.now = e.now.Add(removalWindow)
			}
		})
	}
}

// The test runs random results, elections, registrations and lost proposals in two zones.
func TestTimeoutLimitHoldsInEveryMinute(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		e := newEvaluatorTest(t)
		zones := []string{"east", "west"}
		for _, zone := range zones {
			for k := range rapid.IntRange(1, 12).Draw(rt, "instances") {
				e.register(zone, fmt.Sprint(zone, k))
			}
		}
		instances := func() []*registry.Instance { return slices.Collect(e.state.Service("payments").Instances()) }
		one := func() *registry.Instance { return rapid.SampledFrom(instances()).Draw(rt, "instance") }
		reportOne := func(status registry.Status, timedOut bool) func() {
			return func() {
				r := e.result(one().ID, status, timedOut)
				r.PassingFor = time.Hour
				e.report(r)
			}
		}
		registered := 0
		steps := map[string]func(){
			"time passes": func() {
				e.now = e.now.Add(time.Duration(rapid.IntRange(1, 40_000).Draw(rt, "milliseconds")) * time.Millisecond)
			},
			"an election": e.newTerm,
			"a registration": func() {
				registered++
				e.register(rapid.SampledFrom(zones).Draw(rt, "zone"), fmt.Sprint("new", registered))
			},
			"a deregistration": func() {
				if len(instances()) > 1 {
					e.apply(operation.Deregister{Service: "payments", ID: one().ID})
				}
			},
			"a timeout":       reportOne(registry.Unhealthy, true),
			"a failure":       reportOne(registry.Unhealthy, false),
			"a success":       reportOne(registry.Healthy, false),
			"partly reached":  reportOne(registry.Warning, false),
			"all time out":    func() { e.report(e.allTimeOut()...) },
			"a lost proposal": func() { e.evaluate(e.state, e.now, e.allTimeOut()) },
		}
		names := slices.Sorted(maps.Keys(steps))
		for range rapid.IntRange(1, 40).Draw(rt, "steps") {
			before := e.state
			steps[rapid.SampledFrom(names).Draw(rt, "step")]()
			removed, size := map[string]int{}, map[string]int{}
			changed := map[string]bool{}
			for _, i := range instances() {
				isRemoval := func(t *history.Transition) bool {
					return t.Cause.Code == history.CauseCheckTimeout && e.now.Sub(time.Unix(0, t.Time)) < time.Minute
				}
				was, err := before.Instance("payments", i.ID)
				wasRemoved := slices.ContainsFunc(e.history[i.ID], isRemoval)
				if wasRemoved {
					removed[i.Zone]++
				}
				if wasRemoved || i.Discoverable() {
					size[i.Zone]++
				}
				if err == nil && was.Status == registry.Healthy && i.Status == registry.Unhealthy &&
					isRemoval(e.history[i.ID][0]) {
					changed[i.Zone] = true
				}
			}
			for zone := range changed { // Otherwise the zone may have shrunk since.
				if limit := max(1, size[zone]/5); removed[zone] > limit {
					rt.Fatalf("timeouts took out %d of %d instances in zone %s within a minute; want at most %d",
						removed[zone], size[zone], zone, limit)
				}
			}
		}
		for _, i := range instances() {
			r := e.result(i.ID, registry.Healthy, false)
			r.PassingFor = time.Hour
			e.report(r)
		}
		if s := e.state.Service("payments"); s.Preserved() != 0 || s.Healthy() != len(instances()) {
			rt.Fatalf("after a success of all: %d of %d healthy, %d preserved; want all healthy and none preserved",
				s.Healthy(), len(instances()), s.Preserved())
		}
	})
}
