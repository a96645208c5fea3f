package history

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/registry/operation"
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

func (r *recorder) rules(n int) (rules []Rule) {
	for _, t := range r.index.OfInstance(r.history, "orders", idOf(n), math.MaxUint64) {
		rules = append(rules, t.Cause.Rule)
	}
	return rules
}

// wantConsistent loads the records of the history, and compares the result and its index with the recorder.
func (r *recorder) wantConsistent(t *testing.T, transitions int) {
	t.Helper()
	var loaded History
	var err error
	for segment := range r.history.Segments() {
		for key, value := range segment.Records {
			if loaded, err = loaded.Load(key, value); err != nil {
				t.Fatal(err)
			}
		}
	}
	if loaded.Len() != transitions || loaded.Hash() != r.history.Hash() || loaded.Next() != r.history.Next() {
		t.Errorf("loaded %d transitions below %d with the hash %s, want %d below %d with %s",
			loaded.Len(), loaded.Next(), loaded.Hash(), transitions, r.history.Next(), r.history.Hash())
	}
	var fresh Index
	fresh.Reset(loaded)
	got, want := r.index.lists, fresh.lists
	if !maps.Equal(got.single, want.single) || !maps.EqualFunc(got.several, want.several, slices.Equal) {
		t.Errorf("the index has %d short and %d long lists, want the same %d and %d as a new one",
			len(got.single), len(got.several), len(want.single), len(want.several))
	}
	for k := range numKinds {
		if got, want := r.index.totals[k].bytes, fresh.totals[k].bytes; got != want {
			t.Errorf("the index counts %d bytes of kind %d, want %d like a new one", got, k, want)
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
	both := []Rule{RuleDeregistered, RuleRegistered}
	for n, want := range map[int][]Rule{0: nil, 511: nil, 512: both, 1023: both, 1024: {RuleRegistered}} {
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
	updates := memlimit.Updates.Bytes(0) / sizeOf(newest, newest.Cause)
	if n := len(r.rules(0)); n < 2 || n >= 9 {
		t.Errorf("%d transitions of the first instance are kept, want its registration and only its last updates", n)
	}
	if r.history.truncated() {
		t.Error("the history is truncated, want all changes of conditions")
	}
	r.wantConsistent(t, updates+instances)
}
