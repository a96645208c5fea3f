package check

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/internal/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// evaluatorTest is a registry with its history, and an evaluator.
type evaluatorTest struct {
	testing.TB
	*Evaluator
	state   *catalog.State
	now     time.Time
	history map[string][]*codec.Transition // by instance ID, the latest first
}

func newEvaluatorTest(t testing.TB) *evaluatorTest {
	history := map[string][]*codec.Transition{}
	e := &evaluatorTest{TB: t, state: catalog.NewState(), now: time.Unix(1_000_000, 0), history: history}
	e.newTerm()
	return e
}

// newTerm replaces the evaluator with that of a new leader.
func (e *evaluatorTest) newTerm() {
	e.Evaluator = NewEvaluator(EvaluatorConfig{History: e.historyOf})
	e.removals = newRemovals(e.historyOf)
}

func (e *evaluatorTest) historyOf(_, id string, _ uint64) []*codec.Transition { return e.history[id] }

func (e *evaluatorTest) apply(ops ...operation.Operation) {
	txn := e.state.Txn()
	if _, err := txn.Apply(e.state.Index()+1, ops...); err != nil {
		e.Fatal(err)
	}
	for c := range txn.ChangesFrom(0) {
		if t := transition(c, e.now); t != nil {
			e.history[t.ID] = append([]*codec.Transition{t}, e.history[t.ID]...)
		}
	}
	e.state = txn.Commit()
}

// register adds healthy instances with two checks to a zone.
func (e *evaluatorTest) register(zone string, ids ...string) {
	for _, id := range ids {
		i := registry.Instance{Service: "payments", ID: id, Address: "10.0.0.1", Port: 80, Zone: zone,
			Checks: []registry.Check{{Type: registry.CheckTCP}, {Name: "other", Type: registry.CheckTCP}}}
		e.apply(operation.Register{Instance: i.Normalize()})
		for _, c := range []string{"tcp", "other"} {
			r := e.result(id, registry.Healthy, false)
			r.Check = c
			e.report(r)
		}
		delete(e.history, id)
	}
}

func (e *evaluatorTest) instance(id string) *registry.Instance {
	i, err := e.state.Instance("payments", id)
	if err != nil {
		e.Fatal(err)
	}
	return i
}

func (e *evaluatorTest) result(id string, status registry.Status, timedOut bool) Result {
	return Result{Service: "payments", ID: id, Incarnation: e.instance(id).Incarnation, Check: "tcp",
		Status: status, TimedOut: timedOut, Output: "output", SeenBy: []string{"n1"}}
}

// report evaluates results and applies the operations. It returns the number of log entries.
func (e *evaluatorTest) report(results ...Result) (entries int) {
	for len(results) > 0 {
		var ops []operation.Operation
		if ops, results = e.evaluate(e.state, e.now, results); len(ops) > 0 {
			e.apply(ops...)
			entries++
		}
	}
	return entries
}

// allTimeOut returns a timeout of every instance.
func (e *evaluatorTest) allTimeOut() (results []Result) {
	for i := range e.state.Service("payments").Instances() {
		results = append(results, e.result(i.ID, registry.Unhealthy, true))
	}
	return results
}

func instanceIDs(n int) (ids []string) {
	for k := range n {
		ids = append(ids, instanceID(k))
	}
	return ids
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
	const want = "output; the instance stays in discovery, " +
		"because timeouts may take out only 2 instances of its service and zone within 1m"
	if c := e.instance("i009").Checks[0]; c.Status != registry.Warning || c.Output != want {
		t.Errorf("%s: %s; want warning: %s", c.Status, c.Output, want)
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
	e.apply(operation.ReportHealth{Service: "payments", ID: "i007", Report: registry.Report{Status: registry.Unhealthy}})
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
			return operation.ExpireLease{LeaseName: operation.LeaseName{Service: "payments", ID: id, Index: e.state.Index()}}
		},
		"maintenance": func(_ *evaluatorTest, id string) operation.Operation {
			return operation.SetMaintenance{Service: "payments", ID: id, Maintenance: registry.Maintenance{Enabled: true}}
		},
		"reported unhealthy": func(_ *evaluatorTest, id string) operation.Operation {
			return operation.ReportHealth{Service: "payments", ID: id, Report: registry.Report{Status: registry.Unhealthy}}
		},
		"reported unknown": func(_ *evaluatorTest, id string) operation.Operation {
			return operation.ReportHealth{Service: "payments", ID: id, Report: registry.Report{Status: registry.Unknown}}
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

func TestOutdatedResultsAreIgnored(t *testing.T) {
	e := newEvaluatorTest(t)
	e.register("", "i0", "i1", "i2")
	replaced, removed := e.result("i0", registry.Unhealthy, false), e.result("i1", registry.Unhealthy, false)
	noCheck := e.result("i2", registry.Unhealthy, false)
	again := *e.instance("i0").Clone()
	again.Port++
	e.apply(operation.Register{Instance: again.Normalize()})
	e.apply(operation.Deregister{Service: "payments", ID: "i1"})
	noCheck.Check = "removed"
	if e.report(replaced, removed, noCheck) != 0 {
		t.Error("an outdated result causes a log entry")
	}
}

func TestResultsOfOneInstanceUseSeveralEntries(t *testing.T) {
	e := newEvaluatorTest(t)
	e.register("", "i0")
	first, second := e.result("i0", registry.Unhealthy, false), e.result("i0", registry.Unhealthy, true)
	second.Check = "other"
	if entries := e.report(first, second); entries != 2 {
		t.Errorf("%d log entries; want 2", entries)
	}
	for _, c := range e.instance("i0").Checks {
		if c.Status != registry.Unhealthy {
			t.Errorf("%s is %s; want unhealthy", c.Name, c.Status)
		}
	}
}

func TestReportIsProposedInTheTermOfTheLeader(t *testing.T) {
	e := newEvaluatorTest(t)
	e.register("", "i0")
	term, notLeader := uint64(0), errors.New("not the leader")
	e.config.State = func() *catalog.State { return e.state }
	e.config.Term = func() (uint64, error) {
		if term == 0 {
			return 0, notLeader
		}
		return term, nil
	}
	e.config.Propose = func(_ context.Context, in uint64, ops []operation.Operation) ([]operation.Result, error) {
		if in != term || len(ops) != 1 {
			t.Errorf("%d operations in term %d; want 1 in term %d", len(ops), in, term)
		}
		e.apply(ops...)
		return []operation.Result{{Changed: true}}, nil
	}
	request, err := json.Marshal([]Result{e.result("i0", registry.Unhealthy, false)})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := e.HandleReport(t.Context(), request); !errors.Is(err, notLeader) {
		t.Errorf("a follower answers with the error %v; want %v", err, notLeader)
	}
	term = 7
	_, err = e.HandleReport(t.Context(), request)
	if status := e.instance("i0").Status; err != nil || status != registry.Unhealthy || e.Changes() != 1 {
		t.Errorf("%s, %d changes, %v; want unhealthy and 1 change", status, e.Changes(), err)
	}
	if _, err := e.HandleReport(t.Context(), []byte("{")); err == nil {
		t.Error("an invalid report is accepted")
	}
}

func TestHoldTime(t *testing.T) {
	const failed, timedOut, passed = operation.RuleCheckFailed, operation.RuleCheckTimeout, operation.RuleCheckPassed
	const reported, expired, deregistered = operation.RuleReported, operation.RuleLeaseExpired, operation.RuleDeregistered
	type at struct {
		second int64
		rule   operation.Rule
	}
	for name, c := range map[string]struct {
		history []at
		want    time.Duration
	}{
		"no failure":              {nil, 0},
		"two failures":            {[]at{{1, failed}, {2, passed}, {3, failed}}, 0},
		"three failures":          {[]at{{1, failed}, {2, passed}, {3, timedOut}, {4, passed}, {5, failed}}, 30 * time.Second},
		"three within the window": {[]at{{0, failed}, {150, failed}, {300, failed}}, 30 * time.Second},
		"three in a longer time":  {[]at{{0, failed}, {150, failed}, {301, failed}}, 0},
		"four failures":           {slices.Repeat([]at{{1, failed}}, 4), time.Minute},
		"six failures":            {slices.Repeat([]at{{1, failed}}, 6), 4 * time.Minute},
		"seven failures":          {slices.Repeat([]at{{1, failed}}, 7), 5 * time.Minute},
		"a hundred failures":      {slices.Repeat([]at{{1, failed}}, 100), 5 * time.Minute},
		"reported by a user":      {[]at{{1, reported}, {2, reported}, {3, reported}, {4, failed}}, 0},
		"lease expired last":      {[]at{{1, failed}, {2, failed}, {3, failed}, {4, passed}, {9000, expired}}, 0},
		"registered again":        {[]at{{1, failed}, {2, failed}, {3, failed}, {4, deregistered}, {5, failed}}, 0},
		"another process":         {[]at{{1, failed}, {2, failed}, {3, failed}, {4, operation.RuleRegistered}, {5, failed}}, 0},
	} {
		var history []*codec.Transition
		for _, h := range slices.Backward(c.history) {
			to := operation.ConditionUnhealthy
			switch h.rule {
			case passed:
				to = operation.ConditionHealthy
			case operation.RuleRegistered:
				to = operation.ConditionUnknown
			case deregistered:
				to = operation.ConditionAbsent
			}
			t := &codec.Transition{Time: h.second * int64(time.Second), To: to, Cause: &codec.Cause{Rule: h.rule}}
			history = append(history, t)
		}
		if got := holdTime(history); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

func TestDampedInstanceReturnsAfterTheHoldTime(t *testing.T) {
	e := newEvaluatorTest(t)
	e.register("", "i0")
	for range flapThreshold {
		e.report(e.result("i0", registry.Healthy, false))
		e.report(e.result("i0", registry.Unhealthy, false))
	}
	passing := e.result("i0", registry.Healthy, false)
	if e.report(passing) != 1 || e.report(passing) != 0 {
		t.Error("the explanation is not written once")
	}
	const want = "damped: the instance failed 3 times or more within 5m, and returns after it has passed its checks for 30s"
	if c := e.instance("i0").Checks[0]; c.Status != registry.Unhealthy || c.Output != want {
		t.Errorf("%s: %s; want unhealthy: %s", c.Status, c.Output, want)
	}
	passing.PassingFor = minHold
	if e.report(passing) != 1 || e.instance("i0").Status != registry.Healthy {
		t.Errorf("the instance does not return: %s", e.instance("i0").Checks[0].Output)
	}
}

func TestFlappingMakesFewTransitions(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		e := newEvaluatorTest(t)
		e.register("", "i0")
		passingFor := time.Duration(0)
		for range 300 {
			e.now = e.now.Add(time.Second)
			if rapid.IntRange(0, 3).Draw(rt, "passes") == 0 {
				r := e.result("i0", registry.Healthy, false)
				r.PassingFor = passingFor
				passingFor += time.Second
				e.report(r)
			} else {
				passingFor = 0
				e.report(e.result("i0", registry.Unhealthy, false))
			}
		}
		if n := len(e.history["i0"]); n > 6 {
			rt.Fatalf("%d transitions; want at most 6", n)
		}
	})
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
				isRemoval := func(t *codec.Transition) bool {
					return t.Cause.Rule == operation.RuleCheckTimeout && e.now.Sub(time.Unix(0, t.Time)) < time.Minute
				}
				was, err := before.Instance("payments", i.ID)
				wasRemoved := slices.ContainsFunc(e.history[i.ID], isRemoval)
				if wasRemoved {
					removed[i.Zone]++
				}
				if wasRemoved || i.Discoverable() {
					size[i.Zone]++
				}
				if err == nil && was.Status == registry.Healthy && i.Status == registry.Unhealthy && isRemoval(e.history[i.ID][0]) {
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

func TestLateRefreshChangesNoStatus(t *testing.T) {
	e := newEvaluatorTest(t)
	e.register("", "a")
	late := e.result("a", registry.Unhealthy, false)
	late.Refresh = true
	e.report(late)
	if e.instance("a").Status == registry.Unhealthy {
		t.Error("a result without a confirmation took the instance out")
	}
}
