package check

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/history"
)

// evaluatorTest is a registry with its history, and an evaluator.
type evaluatorTest struct {
	testing.TB
	*Evaluator
	state   *catalog.State
	now     time.Time
	history map[string][]*history.Transition // by instance ID, the latest first
}

func newEvaluatorTest(t testing.TB) *evaluatorTest {
	history := map[string][]*history.Transition{}
	e := &evaluatorTest{TB: t, state: catalog.NewState(), now: time.Unix(1_000_000, 0), history: history}
	e.newTerm()
	return e
}

// newTerm replaces the evaluator with that of a new leader.
func (e *evaluatorTest) newTerm() {
	e.Evaluator = NewEvaluator(EvaluatorConfig{History: e.historyOf})
	e.removals = newRemovals(e.historyOf)
}

func (e *evaluatorTest) historyOf(_, id string, _ uint64) []*history.Transition { return e.history[id] }

func (e *evaluatorTest) apply(ops ...operation.Operation) {
	txn := e.state.Txn()
	if _, err := txn.Apply(e.state.Index()+1, ops...); err != nil {
		e.Fatal(err)
	}
	for c := range txn.ChangesFrom(0) {
		if t := transition(c, e.now); t != nil {
			e.history[t.ID] = append([]*history.Transition{t}, e.history[t.ID]...)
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
	r := Result{Service: "payments", ID: id, Incarnation: e.instance(id).Incarnation, Check: "tcp",
		Status: status, Output: "output", SeenBy: []string{"n1"}}
	if timedOut {
		r.Reason = registry.ReasonTimeout
	}
	return r
}

// report evaluates results and applies the operations. It returns the number of log entries.
func (e *evaluatorTest) report(results ...Result) (entries int) {
	for len(results) > 0 {
		var ops []operation.Operation
		if ops, results = e.evaluate(e.state, e.now, results); len(ops) > 0 {
			for _, op := range ops {
				if err := op.Validate(); err != nil {
					e.Fatalf("the evaluator proposes an invalid operation: %v", err)
				}
			}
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
	request := []Result{e.result("i0", registry.Unhealthy, false)}
	if _, err := e.HandleReport(t.Context(), request); !errors.Is(err, notLeader) {
		t.Errorf("a follower returns the error %v; want %v", err, notLeader)
	}
	term = 7
	_, err := e.HandleReport(t.Context(), request)
	if status := e.instance("i0").Status; err != nil || status != registry.Unhealthy || e.Changes() != 1 {
		t.Errorf("%s, %d changes, %v; want unhealthy and 1 change", status, e.Changes(), err)
	}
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

func TestProposalsAreValidForAnyResult(t *testing.T) {
	e := newEvaluatorTest(t)
	e.register("", "i0", "i1")
	long := e.result("i1", registry.Unhealthy, false)
	long.Output = strings.Repeat("é\xff", registry.MaxOutputBytes)
	e.report(e.result("i0", "passing", false), long)
	for id, want := range map[string]registry.Status{"i0": registry.Healthy, "i1": registry.Unhealthy} {
		if got := e.instance(id).Checks[0].Status; got != want {
			t.Errorf("%s is %s, want %s", id, got, want)
		}
	}
}

func TestReportWithTooManyResultsIsRefused(t *testing.T) {
	e := NewEvaluator(EvaluatorConfig{
		Term: func() (uint64, error) { return 1, nil }, State: catalog.NewState,
	})
	request := make([]Result, maxBatch+1)
	if _, err := e.HandleReport(t.Context(), request); err == nil {
		t.Errorf("a report with %d results is accepted, want an error", maxBatch+1)
	}
}

// If reports wait for a sync.Mutex, this test hangs, because virtual time stands still.
func TestReportsWaitForTheCommitOfAnEarlierOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newEvaluatorTest(t)
		e.register("", "i0")
		e.config.Term = func() (uint64, error) { return 1, nil }
		e.config.State = func() *catalog.State { return e.state }
		e.config.Propose = func(_ context.Context, _ uint64, ops []operation.Operation) ([]operation.Result, error) {
			time.Sleep(time.Second)
			e.apply(ops...)
			return []operation.Result{{Changed: true}}, nil
		}
		request := []Result{e.result("i0", registry.Unhealthy, false)}
		go func() { _, _ = e.HandleReport(t.Context(), request) }()
		synctest.Wait()

		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if _, err := e.HandleReport(ctx, request); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a report whose sender gives up returns %v, want %v", err, context.DeadlineExceeded)
		}
		if _, err := e.HandleReport(t.Context(), request); err != nil || e.Changes() != 1 {
			t.Errorf("%d changes after equal reports, error %v; want 1 change", e.Changes(), err)
		}
	})
}
