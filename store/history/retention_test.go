package history

import (
	"fmt"
	"maps"
	"math"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/memlimit"
)

// recorder records changes of numbered instances. Change n has the index n, and is proposed in second n.
type recorder struct {
	index     Index
	history   History
	instances int // in the registry
}

func newRecorder() *recorder {
	r := new(recorder)
	r.index.Reset(r.history)
	return r
}

// idOf returns IDs of the same length, so that all transitions have the same size.
func idOf(n int) string { return fmt.Sprintf("%06d", n) }

// version returns an instance with a port, or nil for port 0.
func version(n, port int) *registry.Instance {
	if port == 0 {
		return nil
	}
	return &registry.Instance{Service: "orders", ID: idOf(n), Port: port, ModifyIndex: uint64(port)}
}

func (r *recorder) record(op operation.Operation, old, next *registry.Instance) {
	n := r.history.Next() + 1
	origin := Origin{Index: n, ProposedAt: time.Unix(int64(n), 0), Instances: r.instances}
	r.history = r.index.Record(r.history, origin, operation.Change{Old: old, New: next, Op: op})
}

func (r *recorder) rules(n int) (rules []CauseCode) {
	for _, t := range r.index.OfInstance(r.history, "orders", idOf(n), math.MaxUint64) {
		rules = append(rules, t.Cause.Code)
	}
	return rules
}

// reloaded returns what a node has after it has loaded the records of the history.
func (r *recorder) reloaded(t interface{ Fatal(...any) }) *recorder {
	fresh := &recorder{instances: r.instances}
	var err error
	for segment := range r.history.Segments() {
		for key, value := range segment.Records {
			if fresh.history, err = fresh.history.Load(key, value); err != nil {
				t.Fatal(err)
			}
		}
	}
	fresh.index.Reset(fresh.history)
	return fresh
}

// wantConsistent loads the records of the history, and compares the result and its index with the recorder.
func (r *recorder) wantConsistent(t *testing.T, transitions int) {
	t.Helper()
	reloaded := r.reloaded(t)
	loaded, fresh := reloaded.history, &reloaded.index
	if loaded.Len() != transitions || loaded.Hash() != r.history.Hash() || loaded.Next() != r.history.Next() {
		t.Errorf("loaded %d transitions below %d with the hash %s, want %d below %d with %s",
			loaded.Len(), loaded.Next(), loaded.Hash(), transitions, r.history.Next(), r.history.Hash())
	}
	got, want := r.index.byInstance, fresh.byInstance
	if !maps.Equal(got.single, want.single) || !maps.EqualFunc(got.several, want.several, slices.Equal) {
		t.Errorf("the index has %d short and %d long lists, want the same %d and %d as a new one",
			len(got.single), len(got.several), len(want.single), len(want.several))
	}
	if got, want := r.index.known, fresh.known; !maps.Equal(got.services, want.services) ||
		!maps.Equal(got.versions, want.versions) {
		t.Errorf("the index knows %v, want %v like a new one", got, want)
	}
	for k := range numBudgets {
		if !maps.EqualFunc(r.index.byService[k], fresh.byService[k], slices.Equal) {
			t.Errorf("the lists of budget %d differ from those of a new index", k)
		}
		if got, want := r.index.totals[k].bytes, fresh.totals[k].bytes; got != want {
			t.Errorf("the index counts %d bytes of budget %d, want %d like a new one", got, k, want)
		}
	}
}

func TestHistoryRemovesOldestTransitions(t *testing.T) {
	r := newRecorder()
	fit := memlimit.Transitions.Bytes(0) / (transitionBytes + len("orders") + len(idOf(0)))
	for n := range fit {
		r.record(operation.Register{}, nil, version(n, 1))
	}
	if got := r.rules(0); len(got) != 1 {
		t.Fatalf("the first instance has the transitions %v, want its registration", got)
	}
	if got := r.index.Select(r.history, Query{}).CompleteSince; !got.IsZero() {
		t.Errorf("the history is complete since %s, want always", got)
	}
	for n := 512; n < 1024; n++ {
		r.record(operation.Deregister{}, version(n, 1), nil)
	}
	both := []CauseCode{CauseDeregistered, CauseRegistered}
	for n, want := range map[int][]CauseCode{0: nil, 511: nil, 512: both, 1023: both, 1024: {CauseRegistered}} {
		if got := r.rules(n); !slices.Equal(got, want) {
			t.Errorf("instance %d has the transitions %v, want %v", n, got, want)
		}
	}
	begin := time.Unix(513, 0)
	for since, want := range map[time.Time]time.Time{{}: begin, begin: {}} {
		if got := r.index.Select(r.history, Query{Service: "another", Since: since}).CompleteSince; !got.Equal(want) {
			t.Errorf("a query since %s is complete since %s, want %s", since, got, want)
		}
	}
	r.record(operation.Register{}, version(0, 1), version(0, 2)) // Updates come on top of the limit.
	r.wantConsistent(t, fit+1)

	r.instances = 1000
	r.record(operation.Register{}, nil, version(fit, 1))
	if got := r.index.Select(r.history, Query{}).CompleteSince; !got.Equal(begin) {
		t.Errorf("with a larger size limit, the history is complete since %s, want %s", got, begin)
	}
}

func TestHistoryGrowsAndShrinksWithRegistry(t *testing.T) {
	r := newRecorder()
	const instances = 20_000
	for n := range instances {
		r.instances++
		r.record(operation.Register{}, nil, version(n, 1))
	}
	if r.history.Len() != instances {
		t.Errorf("%d transitions are kept, want the registrations of all %d instances", r.history.Len(), instances)
	}
	r.instances = 0
	r.record(operation.Deregister{}, version(0, 1), nil)
	if got := r.history.Len() * transitionBytes; got > memlimit.Transitions.Bytes(0) {
		t.Errorf("the history of an empty registry has %d bytes, want at most %d", got, memlimit.Transitions.Bytes(0))
	}
}

func TestUpdatesOfManyInstancesKeepTransitions(t *testing.T) {
	r := newRecorder()
	const instances = 1000
	for port := range 9 { // All ports have one digit.
		for n := range instances {
			r.record(operation.Register{}, version(n, port), version(n, port+1))
		}
	}
	newest := r.history.Newest()
	updates := memlimit.Updates.Bytes(0) / sizeOf(newest)
	if n := len(r.rules(0)); n < 2 || n >= 9 {
		t.Errorf("%d transitions of the first instance are kept, want its registration and only its last updates", n)
	}
	if r.history.truncated() {
		t.Error("the history is truncated, want all changes of conditions")
	}
	r.wantConsistent(t, updates+instances)
}

func (r *recorder) origin(at time.Time) Origin {
	by := codec.Client{
		Address:   "192.168.100.100",
		UserAgent: "muster (deploy@production-worker-12)",
		Name:      "payment-gateway",
		TokenID:   "5d41402abc4b2a76",
	}
	return Origin{Index: r.history.Next() + 1, ProposedAt: at, Instances: r.instances, By: by}
}

func (r *recorder) incident(service string, at time.Time) {
	for _, ended := range []bool{false, true} {
		incident := Incident{Service: service, Begin: at.UnixNano(), Ended: ended}
		r.history = r.index.RecordIncident(r.history, r.origin(at), incident)
	}
}

// release records a rollout, which replaces ten instances that keep their IDs.
func (r *recorder) release(service string, at time.Time) {
	version := at.Format("2006.01.02-15.04.05")
	passed := operation.UpdateCheck{Check: "http", Report: registry.Report{Status: registry.Healthy}}
	for n := range 10 {
		unknown := registry.Instance{Service: service, ID: fmt.Sprint("192.168.100.100:808", n)}
		unknown.Address = "192.168.100.100"
		unknown.Metadata = map[string]string{"version": version}
		healthy := unknown
		healthy.Status = registry.Healthy
		for _, change := range []operation.Change{
			{Old: &healthy, Op: operation.Deregister{}},
			{New: &unknown, Op: operation.Register{}},
			{Old: &unknown, New: &healthy, Op: passed},
		} {
			r.history = r.index.Record(r.history, r.origin(at), change)
		}
	}

	rollout := registry.Rollout{Version: version, State: registry.RolloutRunning}
	r.history = r.index.RecordRollout(r.history, r.origin(at), service, rollout)
	rollout.State = registry.RolloutPromoted
	rollout.Reason = registry.RolloutReason{Code: registry.RolloutReasonPassed}
	r.history = r.index.RecordRollout(r.history, r.origin(at), service, rollout)
}

func (r *recorder) of(service string) List {
	return r.index.Select(r.history, Query{Service: service, UpTo: math.MaxUint64, Limit: math.MaxInt})
}

const releasesPerDay = 20

// twoWeeks returns the history of 50 services with ten instances each, in which some services have had releases.
func twoWeeks(released int) *recorder {
	r := newRecorder()
	r.instances = 50 * 10
	for n := range 14 * releasesPerDay {
		at := time.Unix(0, 0).Add(time.Duration(n) * 24 * time.Hour / releasesPerDay)
		service := fmt.Sprint("payment-gateway-", n%released)
		r.release(service, at)
		r.incident(service, at)
	}
	return r
}

func TestTwoWeeksOfReleasesAreKept(t *testing.T) {
	for _, released := range []int{50, 1} { // The releases are spread over all services, or one has them all.
		r := twoWeeks(released)
		r.wantConsistent(t, 14*releasesPerDay*(30+2+2))
		if since := r.of("").CompleteSince; !since.IsZero() {
			t.Errorf("%d services: the history is complete only since %s", released, since)
		}
	}
}

// liveBytes returns the memory that the result of a function keeps.
func liveBytes(build func() any) float64 {
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	result := build()
	runtime.GC()
	runtime.ReadMemStats(&after)
	runtime.KeepAlive(result)
	return float64(after.HeapAlloc) - float64(before.HeapAlloc)
}

// BenchmarkTwoWeeksMemory reports the memory of two weeks of history with its index, as it was recorded, and after a
// node has loaded it.
func BenchmarkTwoWeeksMemory(b *testing.B) {
	for b.Loop() {
		var r *recorder
		b.ReportMetric(liveBytes(func() any { r = twoWeeks(50); return r })/(1<<20), "MiB-recorded")
		b.ReportMetric(liveBytes(func() any { return r.reloaded(b) })/(1<<20), "MiB-loaded")
		runtime.KeepAlive(r)
	}
}

// The limits only protect a node if the estimates are not below the real memory. Here no two records share anything.
func TestSizesAreNotUnderestimated(t *testing.T) {
	if testutil.RaceDetector {
		t.Skip("the race detector disables Go's tiny allocator, so short strings take more memory than in a release")
	}
	for name, next := range map[string]func(n int) Record{
		"registration": func(n int) Record { return transitionOf(n, Cause{Code: CauseRegistered}) },
		"check": func(n int) Record {
			return transitionOf(n, Cause{Code: CauseCheckFailed, Check: "http", Text: idOf(n),
				SeenBy: []string{"n1", "n2"}})
		},
		"exit": func(n int) Record { return transitionOf(n, Cause{Code: CauseExited, Exit: &Exit{Count: n}}) },
		"policy": func(n int) Record {
			return &PolicyChange{Changes: []FieldChange{{Field: FieldPinHeader, Old: idOf(n), New: idOf(n)}}}
		},
		"rollout":  func(n int) Record { return &RolloutChange{Stage: StageStarted, Version: idOf(n)} },
		"incident": func(n int) Record { return &IncidentChange{Incident: Incident{Service: idOf(n)}} },
		"failover": func(int) Record { return &Failover{Sites: []string{"west"}} },
		"cluster": func(n int) Record {
			return &ClusterChange{Action: ActionNodeStarted, Start: NodeStart{Node: idOf(n)}}
		},
	} {
		r, estimate := newRecorder(), 0
		const records = 5000
		for n := range records {
			record := next(n)
			record.Head().By = &codec.Client{Address: idOf(n)}
			if record.budget() != budgetCluster {
				record.Head().Service = idOf(n)
			}
			estimate += sizeOf(record)
			r.history = r.history.Add(record)
		}
		if used := liveBytes(func() any { return r.reloaded(t) }); used > float64(estimate) {
			t.Errorf("%s: a record takes %.0f bytes, and is estimated at %d", name, used/records, estimate/records)
		}
		runtime.KeepAlive(r)
	}
}

func transitionOf(n int, cause Cause) *Transition {
	return &Transition{ID: idOf(n), Version: idOf(n), Address: "127.0.0.1", To: ConditionHealthy, Cause: &cause}
}

func TestFloodOfIncidentsKeepsTheHistoryOfOthers(t *testing.T) {
	r := newRecorder()
	start := time.Unix(1, 0)
	r.release("orders", start)
	for n := range 10 {
		r.incident("orders", start.Add(time.Duration(n)))
	}
	want := len(r.of("orders").Records)
	for n := range 3000 {
		r.incident(fmt.Sprint("forged-", n%50), start.Add(time.Duration(n)*time.Minute))
	}

	if got := len(r.of("orders").Records); got != want {
		t.Errorf("orders has %d transitions, want all %d", got, want)
	}
	if got := r.index.totals[budgetIncidents].bytes; got > memlimit.Incidents.Bytes(0) {
		t.Errorf("the incidents have %d bytes, which is above their limit", got)
	}
	forged := r.of("forged-7")
	if oldest := forged.Records[len(forged.Records)-1].Head(); forged.CompleteSince.UnixNano() != oldest.Time {
		t.Errorf("a forged service is complete since %s, want its oldest record", forged.CompleteSince)
	}
	r.wantConsistent(t, r.history.Len())

	r.incident("forged-0", start.Add(protectedAge+time.Second))
	if got := len(r.of("orders").Records); got >= want {
		t.Error("old incidents of orders have not made room")
	}
}

func TestFlappingInstanceKeepsItsEarlierDays(t *testing.T) {
	r := newRecorder()
	r.release("orders", time.Unix(1, 0))
	flapping := time.Unix(1, 0).Add(2 * burstPeriod)
	for range MaxTransitionsPerInstance {
		r.release("orders", flapping)
	}
	kept := r.index.OfInstance(r.history, "orders", "192.168.100.100:8080", math.MaxUint64)
	if len(kept) != MaxTransitionsPerInstance+3 {
		t.Errorf("%d transitions are kept, want the latest %d and the first 3", len(kept), MaxTransitionsPerInstance)
	}
	if got := r.of("orders").CompleteSince; !got.Equal(flapping) {
		t.Errorf("the history is complete since %s, want %s", got, flapping)
	}
}

func TestHourlyJobHasTheLimitOfAnInstance(t *testing.T) {
	r := newRecorder()
	for hour := range int64(3 * MaxTransitionsPerInstance) {
		old, next := version(0, 1), version(0, 2)
		old.RegistrationID = "a"
		next.RegistrationID = "b"
		change := operation.Change{Old: old, New: next, Op: operation.Register{}}
		r.history = r.index.Record(r.history, r.origin(time.Unix(hour*3600, 0)), change)
	}
	r.wantConsistent(t, MaxTransitionsPerInstance)
}
