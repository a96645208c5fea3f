package catalog_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil/sample"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

func TestApplyBatch(t *testing.T) {
	s := stateAfter(t, sample.Register(sample.Named("a", "1")))
	txn := s.Txn()
	results, err := txn.Apply(7,
		operation.Deregister{Service: "a", ID: "1"},
		sample.Register(sample.Named("a", "2")),
		sample.Register(sample.Named("b", "1")),
		sample.Register(sample.Named("b", "2")),
	)
	if err != nil || len(results) != 4 {
		t.Fatalf("got %v, %v; want 4 results", results, err)
	}
	next := txn.Commit()
	if next.Index() != 7 || next.Len() != 3 || next.Service("a").Index() != 7 || next.Service("b").Index() != 7 {
		t.Errorf("got index %d, %d instances; want 7 and 3", next.Index(), next.Len())
	}
	if got := txn.Changed(); !slices.Equal(got, []string{"a", "b"}) {
		t.Errorf("changed services %q; want a and b", got)
	}
	var changes []string
	for c := range txn.ChangesFrom(0) {
		i := c.Instance()
		changes = append(changes, fmt.Sprintf("%s/%s %t>%t", i.Service, i.ID, c.Old != nil, c.New != nil))
	}
	want := []string{"a/1 true>false", "a/2 false>true", "b/1 false>true", "b/2 false>true"}
	if !slices.Equal(changes, want) {
		t.Errorf("changes %q; want %q", changes, want)
	}
}

func TestFailedBatchChangesNothing(t *testing.T) {
	s := stateAfter(t, sample.Register(sample.Named("a", "1")))
	txn := s.Txn()
	results, err := txn.Apply(7,
		operation.Deregister{Service: "a", ID: "1"},
		sample.Register(sample.Named("b", "1")),
		operation.Deregister{Service: "c", ID: "1"},
	)
	failed, ok := errors.AsType[*operation.Error](err)
	if !ok || failed.Position != 2 || !errors.Is(err, registry.ErrInstanceNotFound) || results != nil {
		t.Errorf("got %v, %v; want ErrInstanceNotFound at position 2", results, err)
	}
	next := txn.Commit()
	if next.Index() != 1 || next.Len() != 1 || next.Service("a") != s.Service("a") || next.Service("b") != nil ||
		len(slices.Collect(txn.ChangesFrom(0))) != 0 {
		t.Errorf("got index %d, %d instances; want no change", next.Index(), next.Len())
	}

	_, err = catalog.NewState().Txn().
		Apply(1, sample.Register(sample.Named("a", "1")), sample.Register(sample.Named("a", "2")),
			sample.Report("", registry.Healthy, ""), sample.Register(sample.Named("a", "1")))
	failed, ok = errors.AsType[*operation.Error](err)
	if !ok || failed.Position != 3 {
		t.Fatalf("two operations on one instance: got %v; want an error at position 3", err)
	}
	sample.WantInvalid(t, failed.Err, "operations")

	_, err = catalog.NewState().Txn().Apply(1, operation.Deregister{Service: "a", ID: "1"})
	if _, ok := errors.AsType[*operation.Error](err); ok || !errors.Is(err, registry.ErrInstanceNotFound) {
		t.Errorf("a single operation: got %v; want ErrInstanceNotFound without a position", err)
	}
}

func TestOperationsSeeEarlierOnesOfTransaction(t *testing.T) {
	txn := catalog.NewState().Txn()
	for n, op := range []operation.Operation{
		sample.Register(sample.Named("a", "1")),
		operation.Deregister{Service: "a", ID: "1"},
		operation.Register{Instance: sample.Named("a", "1"), If: operation.Precondition{Absent: true}},
		operation.Deregister{Service: "a", ID: "1", If: operation.Precondition{Match: 3}},
		sample.Register(sample.Named("b", "1")),
	} {
		if _, err := txn.Apply(uint64(n)+1, op); err != nil {
			t.Fatalf("operation %d: %v", n, err)
		}
	}
	txn.SetIndex(9)
	txn.SetIndex(8) // ignored, because it is lower
	s := txn.Commit()
	if s.Service("a") != nil || s.Service("b").Len() != 1 || s.Len() != 1 || s.Index() != 9 {
		t.Errorf("got %d instances at index %d; want one of service b at index 9", s.Len(), s.Index())
	}
}

func TestCommitSharesUnchangedData(t *testing.T) {
	s := stateAfter(t, sample.Register(sample.Named("a", "1")), sample.Register(sample.Named("b", "1")))
	txn := s.Txn()
	if _, err := txn.Apply(5, sample.Register(sample.Named("a", "1"))); err != nil {
		t.Fatal(err)
	}
	next := txn.Commit()
	if next.Service("a") != s.Service("a") || next.Index() != 5 || len(txn.Changed()) != 0 {
		t.Errorf("the same registration: index %d, changed %q; want 5 and none", next.Index(), txn.Changed())
	}
	next, _ = apply(t, s, sample.Register(sample.Named("b", "2")))
	if next.Service("a") != s.Service("a") {
		t.Error("a registration copied unchanged data")
	}
}

// restored returns the state after a restart: without a change log.
func restored(s *catalog.State) *catalog.State {
	txn := catalog.NewState().Txn()
	for service := range s.Services() {
		for i := range service.Instances() {
			txn.Restore(i.Clone())
		}
		txn.RestoreServiceIndex(service.Name(), service.Index())
	}
	txn.FinishRestore(s.Index())
	return txn.Commit()
}

func TestRestore(t *testing.T) {
	saved := stateAfter(t,
		sample.Register(sample.Named("a", "1")),
		sample.Register(sample.Named("a", "2")),
		sample.Register(sample.Named("b", "1")),
		sample.Register(sample.Checked()),
		sample.Report("http", registry.Unhealthy, "refused"),
		operation.Deregister{Service: "a", ID: "1"}, // changes the index of the service, but of no other instance
		operation.SetMaintenance{Service: "b", ID: "1"},
	)
	wantSame(t, "restored", viewOf(saved), viewOf(restored(saved)))

	for _, order := range [][]uint64{{5, 3}, {3, 5}} {
		txn := catalog.NewState().Txn()
		for _, index := range order {
			i := sample.Named("a", fmt.Sprint(index))
			i.ModifyIndex = index
			txn.Restore(&i)
		}
		txn.RestoreServiceIndex("a", 4)
		txn.RestoreServiceIndex("b", 5)
		if s := txn.Commit(); s.Service("a").Index() != 5 || s.Service("b") != nil {
			t.Errorf("order %d: the service is at %d, want 5", order, s.Service("a").Index())
		}
	}

	txn := catalog.NewState().Txn() // The rules for clients do not apply.
	invalid := sample.Checked(func(c *registry.Check) { c.Headers = map[string]string{"Host": "x"} })
	txn.Restore(&invalid)
	if s, _ := apply(t, txn.Commit(), sample.Register(sample.Named("b", "1"))); s.Len() != 2 {
		t.Errorf("got %d instances, want 2", s.Len())
	}
}

// view is the content of a State.
type view struct {
	Index    uint64
	Len      int
	Services []serviceView
}

type serviceView struct {
	Name      string
	Index     uint64
	Len       int
	Healthy   int
	Preserved int
	Leases    int
	Expired   int
	Checked   int
	Snapshot  registry.Snapshot
}

// viewOf returns a deep copy of the content.
func viewOf(s *catalog.State) view {
	v := view{Index: s.Index(), Len: s.Len()}
	for service := range s.Services() {
		of := serviceView{service.Name(), service.Index(), service.Len(), service.Healthy(), service.Preserved(),
			service.Leases(), service.Expired(), service.Checked(), snapshotOf(service)}
		for n := range of.Snapshot.Instances {
			of.Snapshot.Instances[n] = *of.Snapshot.Instances[n].Clone()
		}
		v.Services = append(v.Services, of)
	}
	return v
}

func wantSame(t interface {
	Helper()
	Errorf(string, ...any)
}, what string, want, got view) {
	t.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

// TestStateMatchesModel applies random operations to a State and to a simple model, and compares both after each step.
// At the end, it checks that no earlier State has changed.
func TestStateMatchesModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		state, m := catalog.NewState(), newModel()
		type version struct {
			state *catalog.State
			view  view
		}
		var earlier []version
		for range rapid.IntRange(1, 30).Draw(t, "steps") {
			earlier = append(earlier, version{state, viewOf(state)})
			txn := state.Txn()
			before := m.clone()
			for range rapid.IntRange(1, 3).Draw(t, "entries") {
				ops := rapid.SliceOfN(randomOperation(), 1, 4).Draw(t, "operations")
				applyToBoth(t, txn, m, m.index+rapid.Uint64Range(1, 3).Draw(t, "ahead"), ops)
			}
			next := txn.Commit()
			wantSame(t, "state", m.view(), viewOf(next))
			wantSame(t, "restored", m.view(), viewOf(restored(next)))
			checkChanges(t, txn, before, m)
			state = next
		}
		for _, v := range earlier {
			wantSame(t, "an earlier state", v.view, viewOf(v.state))
		}
	})
}

func applyToBoth(t *rapid.T, txn *catalog.Txn, m *model, index uint64, ops []operation.Operation) {
	results, err := txn.Apply(index, ops...)
	next := m.clone()
	wantResults, position, wantErr := next.applyAll(index, ops)
	if wantErr != nil {
		if !errors.Is(err, wantErr) {
			t.Fatalf("got error %v, want %v", err, wantErr)
		}
		of, ok := errors.AsType[*operation.Error](err)
		if ok != (len(ops) > 1) || (ok && of.Position != position) {
			t.Fatalf("got error %v, want one of operation %d", err, position)
		}
		return
	}
	if err != nil {
		t.Fatalf("got error %v, want none", err)
	}
	*m = *next
	for n, want := range wantResults {
		got := results[n]
		if got.Created != want.Created || got.Changed != want.Changed {
			t.Fatalf("operation %d: got %+v, want %+v", n, got, want)
		}
		if want.Instance == nil || got.Instance == nil {
			if want.Instance != got.Instance {
				t.Fatalf("operation %d: got %+v, want %+v", n, got, want)
			}
			continue
		}
		wantSame(t, "result", viewOfInstance(*want.Instance), viewOfInstance(*got.Instance))
	}
}

// checkChanges applies the changes of a transaction to the model before it, which must result in the model after it.
func checkChanges(t *rapid.T, txn *catalog.Txn, before, after *model) {
	changed := map[string]bool{}
	for c := range txn.ChangesFrom(0) {
		i := c.Instance()
		old, exists := before.instances[target{i.Service, i.ID}]
		if exists != (c.Old != nil) {
			t.Fatalf("change of %s/%s: existed %t, got %t", i.Service, i.ID, exists, c.Old != nil)
		}
		if exists {
			wantSame(t, "old instance of a change", viewOfInstance(old), viewOfInstance(*c.Old))
		}
		if c.New == nil {
			delete(before.instances, target{i.Service, i.ID})
		} else {
			before.instances[target{i.Service, i.ID}] = *c.New
		}
		if !exists || c.New == nil || old.ModifyIndex != c.New.ModifyIndex {
			changed[i.Service] = true
		}
	}
	before.index, before.services = after.index, after.services
	wantSame(t, "after the changes", after.view(), before.view())
	if want := slices.Sorted(maps.Keys(changed)); !slices.Equal(txn.Changed(), want) {
		t.Fatalf("changed services %q, want %q", txn.Changed(), want)
	}
}

func viewOfInstance(i registry.Instance) view {
	return view{Services: []serviceView{{Snapshot: registry.Snapshot{Instances: []registry.Instance{i}}}}}
}

func pick[T any](t *rapid.T, label string, values ...T) T {
	return rapid.SampledFrom(values).Draw(t, label)
}

// randomOperation uses few services, IDs and documents, so that operations often affect each other.
func randomOperation() *rapid.Generator[operation.Operation] {
	return rapid.Custom(func(t *rapid.T) operation.Operation {
		const h, u, k, w = registry.Healthy, registry.Unhealthy, registry.Unknown, registry.Warning
		service, id := pick(t, "service", "a", "ab", "b"), pick(t, "id", "1", "10", "2", "a/b")
		precondition := pick(t, "if", operation.Precondition{}, operation.Precondition{}, operation.Precondition{},
			operation.Precondition{Absent: true}, operation.Precondition{Match: 1}, operation.Precondition{Match: 5})
		lease := operation.LeaseName{Service: service, ID: id, Index: uint64(rapid.IntRange(0, 12).Draw(t, "lease"))}
		switch rapid.IntRange(0, 11).Draw(t, "operation") {
		case 0:
			return operation.Deregister{Service: service, ID: id, If: precondition}
		case 1, 2:
			return operation.ReportHealth{Service: service, ID: id, Check: pick(t, "check", "", "x", "y"),
				Report: registry.Report{Status: pick(t, "status", h, u, k), Output: pick(t, "output", "", "o")}}
		case 3:
			m := registry.Maintenance{Enabled: rapid.Bool().Draw(t, "enabled"), Reason: pick(t, "reason", "", "r")}
			return operation.SetMaintenance{Service: service, ID: id, Maintenance: m}
		case 4:
			return operation.ReviveLease{LeaseName: lease}
		case 5:
			return operation.DeregisterExpired{LeaseName: lease}
		case 6:
			return operation.ExpireLease{LeaseName: lease}
		case 7, 8:
			return operation.UpdateCheck{Service: service, ID: id, Incarnation: lease.Index,
				Check:     pick(t, "check", "x", "y"),
				Report:    registry.Report{Status: pick(t, "status", h, u, w), Output: pick(t, "output", "", "o")},
				Preserved: rapid.Bool().Draw(t, "preserved")}
		default:
			return operation.Register{Instance: randomDocument(t, service, id), If: precondition}
		}
	})
}

func randomDocument(t *rapid.T, service, id string) registry.Instance {
	i := registry.Instance{Service: service, ID: id, Address: "10.0.0.7", Port: pick(t, "port", 80, 81)}
	if rapid.Bool().Draw(t, "lease exists") {
		i.Lease = &registry.Lease{TTL: registry.Duration(time.Minute)}
	}
	i.Tags = rapid.SliceOfN(rapid.SampledFrom([]string{"t", "u"}), 0, 2).Draw(t, "tags")
	for _, name := range []string{"x", "y"} {
		if rapid.Bool().Draw(t, "check "+name) {
			c := registry.Check{Name: name, Type: registry.CheckTCP, Port: pick(t, "check port", 0, 1)}
			i.Checks = append(i.Checks, c)
		}
	}
	return i.Normalize()
}

// model is a simple registry of maps, which copies everything.
type model struct {
	index     uint64
	instances map[target]registry.Instance
	services  map[string]uint64               // the index of the last change
	retained  map[target]registry.Maintenance // of deregistered instances
}

type target struct{ service, id string }

func newModel() *model {
	return &model{0, map[target]registry.Instance{}, map[string]uint64{}, map[target]registry.Maintenance{}}
}

func (m *model) clone() *model {
	return &model{m.index, maps.Clone(m.instances), maps.Clone(m.services), maps.Clone(m.retained)}
}

func (m *model) applyAll(
	index uint64, ops []operation.Operation,
) (results []operation.Result, position int, err error) {
	seen := map[target]bool{}
	for n, op := range ops {
		service, id := op.Target()
		if seen[target{service, id}] {
			return nil, n, registry.ErrInvalid
		}
		seen[target{service, id}] = true
	}
	for n, op := range ops {
		result, err := m.apply(index, op)
		if err != nil {
			return nil, n, err
		}
		results = append(results, result)
	}
	m.index = index
	return results, 0, nil
}

func (m *model) apply(index uint64, op operation.Operation) (operation.Result, error) {
	service, id := op.Target()
	old, exists := m.instances[target{service, id}]
	i := *old.Clone()
	switch op := op.(type) {
	case operation.Register:
		if (op.If.Absent && exists) || (op.If.Match != 0 && (!exists || old.ModifyIndex != op.If.Match)) {
			return operation.Result{}, registry.ErrPreconditionFailed
		}
		if exists && !old.Expired && fmt.Sprint(document(old)) == fmt.Sprint(document(op.Instance)) {
			i = withLease(i, index)
			break
		}
		i = *op.Instance.Clone()
		i.Maintenance, i.CreateIndex = old.Maintenance, old.CreateIndex
		i.ModifyIndex, i.Incarnation = index, index
		sameProcess := !old.Expired && old.Address == i.Address && old.Port == i.Port
		if sameProcess {
			i.Reported = old.Reported
		}
		i = withLease(i, index)
		if !exists {
			i.CreateIndex, i.Maintenance = index, m.retained[target{service, id}]
		}
		for n, c := range i.Checks {
			i.Checks[n].Status = registry.Unknown
			for _, before := range old.Checks {
				renamed := !hasCheck(old, c) && !hasCheck(op.Instance, before)
				continues := before.Port == c.Port && (before.Name == c.Name || renamed)
				if sameProcess && continues {
					i.Checks[n] = before
					i.Checks[n].Name = c.Name
				}
			}
		}
	case operation.Deregister:
		if !exists {
			return operation.Result{}, registry.ErrInstanceNotFound
		}
		if op.If.Absent || (op.If.Match != 0 && old.ModifyIndex != op.If.Match) {
			return operation.Result{}, registry.ErrPreconditionFailed
		}
		delete(m.instances, target{service, id})
		m.retained[target{service, id}] = old.Maintenance
		m.services[service] = index
		return operation.Result{Instance: &old, Changed: true}, nil
	case operation.ReportHealth:
		if !exists {
			return operation.Result{}, registry.ErrInstanceNotFound
		}
		status, output := &i.Reported.Status, &i.Reported.Output
		for n, c := range i.Checks {
			if c.Name == op.Check {
				status, output = &i.Checks[n].Status, &i.Checks[n].Output
				if c.Preserved {
					i.Checks[n].Preserved, i.ModifyIndex = false, index
				}
			}
		}
		if op.Check != "" && status == &i.Reported.Status {
			return operation.Result{}, registry.ErrCheckNotFound
		}
		if *status != op.Report.Status {
			i.ModifyIndex = index
		}
		*status, *output = op.Report.Status, op.Report.Output
	case operation.UpdateCheck:
		if !exists || i.Incarnation != op.Incarnation {
			return unchanged(old, exists), nil
		}
		for n := range i.Checks {
			if c := &i.Checks[n]; c.Name == op.Check {
				if c.Status != op.Report.Status || c.Preserved != op.Preserved {
					i.ModifyIndex = index
				}
				c.Status, c.Output, c.Preserved = op.Report.Status, op.Report.Output, op.Preserved
			}
		}
	case operation.ExpireLease:
		if i.Lease == nil || i.LeaseIndex != op.Index || i.Expired {
			return unchanged(old, exists), nil
		}
		i.Expired, i.ModifyIndex = true, index
	case operation.ReviveLease:
		if !i.Expired || i.LeaseIndex != op.Index {
			return unchanged(old, exists), nil
		}
		i = withLease(i, index)
	case operation.DeregisterExpired:
		if !i.Expired || i.LeaseIndex != op.Index {
			return unchanged(old, exists), nil
		}
		delete(m.instances, target{service, id})
		m.retained[target{service, id}] = old.Maintenance
		m.services[service] = index
		return operation.Result{Instance: &old, Changed: true}, nil
	case operation.SetMaintenance:
		if !exists && !op.Maintenance.Enabled && m.retained[target{service, id}].Enabled {
			delete(m.retained, target{service, id})
			return operation.Result{Instance: &registry.Instance{Service: service, ID: id}}, nil
		}
		if !exists {
			return operation.Result{}, registry.ErrInstanceNotFound
		}
		want := registry.Maintenance{}
		if op.Maintenance.Enabled {
			want = op.Maintenance
		}
		if i.Maintenance != want {
			i.Maintenance, i.ModifyIndex = want, index
		}
	}
	i.Status = modelStatus(i)
	m.instances[target{service, id}] = i
	changed := !exists || i.ModifyIndex != old.ModifyIndex
	if changed {
		m.services[service] = index
	}
	return operation.Result{Instance: &i, Created: !exists, Changed: changed}, nil
}

// hasCheck reports whether an instance has a check with the name and the target of c.
func hasCheck(i registry.Instance, c registry.Check) bool {
	namesake := i.Check(c.Name)
	return namesake != nil && namesake.Port == c.Port
}

func unchanged(old registry.Instance, exists bool) operation.Result {
	if !exists {
		return operation.Result{}
	}
	return operation.Result{Instance: &old}
}

// withLease starts a new lease if the instance has one.
func withLease(i registry.Instance, index uint64) registry.Instance {
	if i.Expired {
		i.Expired, i.ModifyIndex = false, index
	}
	i.LeaseIndex = 0
	if i.Lease != nil {
		i.LeaseIndex = index
	}
	return i
}

func document(i registry.Instance) string {
	var checks strings.Builder
	for _, c := range i.Checks {
		checks.WriteString(fmt.Sprintf(" %s:%d", c.Name, c.Port))
	}
	// Tags are a set.
	return fmt.Sprintf("%d %q%s %t", i.Port, slices.Sorted(slices.Values(i.Tags)), checks.String(), i.Lease != nil)
}

func modelStatus(i registry.Instance) registry.Status {
	var all strings.Builder
	all.WriteString(string(i.Reported.Status))
	if i.Expired {
		all.WriteString(" unhealthy")
	}
	for _, c := range i.Checks {
		all.WriteString(" " + string(c.Status))
	}
	switch {
	case strings.Contains(all.String(), "unhealthy"):
		return registry.Unhealthy
	case strings.Contains(all.String(), "unknown"):
		return registry.Unknown
	default:
		return registry.Healthy
	}
}

func (m *model) view() view {
	v := view{Index: m.index, Len: len(m.instances)}
	byService := map[string][]registry.Instance{}
	for of, i := range m.instances {
		byService[of.service] = append(byService[of.service], i)
	}
	for _, name := range slices.Sorted(maps.Keys(byService)) {
		instances := byService[name]
		slices.SortFunc(instances, func(a, b registry.Instance) int { return strings.Compare(a.ID, b.ID) })
		s := serviceView{Name: name, Index: m.services[name], Len: len(instances),
			Snapshot: registry.Snapshot{Service: name, Index: m.services[name], Instances: instances}}
		for _, i := range instances {
			if i.Status == registry.Healthy && !i.Maintenance.Enabled {
				s.Healthy++
				if slices.ContainsFunc(i.Checks, func(c registry.Check) bool { return c.Preserved }) {
					s.Preserved++
				}
			}
			if i.Lease != nil {
				s.Leases++
			}
			if i.Expired {
				s.Expired++
			}
			if len(i.Checks) > 0 {
				s.Checked++
			}
		}
		v.Services = append(v.Services, s)
	}
	return v
}
