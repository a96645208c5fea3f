package history

import (
	"errors"
	"fmt"
	"reflect"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/codec"
)

func newTransition(n uint64, cause Cause) *Transition {
	header := Header{Service: "orders", Index: n, Time: int64(n), By: &codec.Client{Address: "127.0.0.1"}}
	return &Transition{Header: header, ID: fmt.Sprint("i", n), To: ConditionHealthy, Cause: &cause}
}

// changeHistory adds and removes random transitions.
func changeHistory(t *rapid.T, h History) History {
	for range rapid.IntRange(0, 600).Draw(t, "transitions") {
		h = h.Add(newTransition(h.Next(), Cause{Code: CauseRegistered}))
	}
	for range rapid.IntRange(0, 50).Draw(t, "removed") {
		for number := range h.Since(h.First() + uint64(rapid.IntRange(0, 700).Draw(t, "number"))) {
			h = h.Remove(number)
			break
		}
	}
	return h
}

func TestHashOfHistory(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		h := changeHistory(t, changeHistory(t, History{}))
		var want codec.Hash
		for number, transition := range h.Since(0) {
			want.AddAll(recordHash(number, transition))
		}
		if h.Hash() != want {
			t.Fatal("the hash differs from that of the transitions")
		}
	})
}

func TestTransitionsShareTheirCauseAndClient(t *testing.T) {
	var h History
	for n, node := range []string{"n1", "n1", "n2"} {
		cause := Cause{Code: CauseLeaseExpired, Period: 3, SeenBy: []string{node}}
		h = h.Add(newTransition(uint64(n), cause))
	}
	a, b, c := transitionAt(h, 0), transitionAt(h, 1), transitionAt(h, 2)
	if a.Cause != b.Cause || b.Cause == c.Cause {
		t.Errorf("got %p, %p, %p; want only the first two causes shared", a.Cause, b.Cause, c.Cause)
	}
	if a.By != c.By {
		t.Error("equal clients are not shared")
	}
}

// sampleRecords returns a record of each type. All fields are set, with different values.
func sampleRecords() []Record {
	by := &codec.Client{Address: "a", UserAgent: "b", Name: "c", TokenID: "d"}
	header := Header{Service: "s", Index: 1, Term: 2, Time: 3, By: by, Truncated: true}
	ofCluster := header
	ofCluster.Service = ""
	changes := []FieldChange{
		{Field: FieldMetadata, Key: "k", Old: "", New: "text"},
		{Field: FieldRetries, Old: 0, New: 4},
		{Field: FieldEnforce, Old: true, New: false},
		{Field: FieldTimeout, New: registry.Duration(5)},
		{Field: FieldSplit, Key: "v", Old: 0.0, New: 3.07},
		{Field: FieldRoutes},
	}
	figures := registry.RolloutStats{
		Calls: 1, Successful: 2, Failed: 3, ClientErrors: 4, Crashes: 5, Median: 6, P90: 7, Stalled: 8,
	}
	return []Record{
		&Transition{
			Header: header, ID: "i", Version: "v", Address: "e", From: ConditionHealthy, To: ConditionUnknown,
			Cause: &Cause{
				Code: CauseExited, NewProcess: true, NewVersion: true, Check: "f", Text: "g", Host: "h",
				Changes: changes,
				SeenBy:  []string{"n1"}, Period: 6, Since: operation.SinceNodeLost,
				Exit: &Exit{Status: 7, Signal: "SIGKILL", Count: 8, First: 9},
			},
		},
		&PolicyChange{Header: header, Deleted: true, Changes: changes},
		&RolloutChange{
			Header: header, Version: "v", Stage: StagePromoted,
			Reason: registry.RolloutReason{
				Code: registry.RolloutReasonPassed, Canary: figures, Baseline: figures, SupersededBy: "w",
			},
		},
		&IncidentChange{Header: header, Incident: Incident{
			Service: "s", Ended: true, Begin: 4, End: 5, Calls: 6, FailedCalls: 7, Incomplete: true, CallsStopped: true,
			Result: "5xx", Version: "v", Instances: []string{"i"},
		}},
		&Failover{Header: header, Ended: true, Begin: 4, Sites: []string{"west"}, RemoteOnly: true},
		&ClusterChange{
			Header: ofCluster, Action: ActionRestored,
			Start: NodeStart{Node: "n", Version: "v", At: 4, AfterCrash: true},
		},
	}
}

var compareRecords = cmp.Options{cmp.AllowUnexported(Header{}), cmpopts.EquateEmpty()}

func TestRecordRoundTrip(t *testing.T) {
	for _, want := range sampleRecords() {
		got, err := decodeRecord(appendRecord(nil, want))
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, got, compareRecords); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
	}
}

// A cause that equal took for its neighbor's would be replaced by it.
func TestCausesDifferInEveryField(t *testing.T) {
	full := sampleRecords()[0].(*Transition).Cause
	for _, field := range reflect.VisibleFields(reflect.TypeFor[Cause]()) {
		changed := *full
		reflect.ValueOf(&changed).Elem().FieldByIndex(field.Index).SetZero()
		if changed.equal(full) {
			t.Errorf("causes that differ in %s are equal: set it in sampleRecords, and compare it", field.Name)
		}
	}
}

func TestDecodeRecordRejectsInvalidRecords(t *testing.T) {
	header := Header{Service: "a"}
	registered := &Cause{Code: CauseRegistered}
	for name, bad := range map[string]Record{
		"unknown cause":          &Transition{Header: header, ID: "b", Cause: &Cause{Code: NumCauses}},
		"unknown condition":      &Transition{Header: header, ID: "b", To: NumConditions, Cause: registered},
		"no ID":                  &Transition{Header: header, Cause: registered},
		"no service":             &Transition{ID: "b", Cause: registered},
		"no cause":               &Transition{Header: header, ID: "b"},
		"no exit":                &Transition{Header: header, ID: "b", Cause: &Cause{Code: CauseExited}},
		"no stage":               &RolloutChange{Header: header},
		"no site":                &Failover{Header: header},
		"another service":        &IncidentChange{Header: header, Incident: Incident{Service: "b"}},
		"cluster with a service": &ClusterChange{Header: header, Action: ActionRestored},
	} {
		if _, err := decodeRecord(appendRecord(nil, bad)); !errors.Is(err, codec.ErrCorrupt) {
			t.Errorf("%s: got the error %v, want ErrCorrupt", name, err)
		}
	}
	if _, err := decodeRecord(nil); !errors.Is(err, codec.ErrCorrupt) {
		t.Errorf("a record without a type has the error %v, want ErrCorrupt", err)
	}
}

func FuzzDecodeRecord(f *testing.F) {
	for _, r := range sampleRecords() {
		f.Add(appendRecord(nil, r))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := decodeRecord(b)
		if err != nil {
			if !errors.Is(err, codec.ErrCorrupt) {
				t.Fatal(err)
			}
			return
		}
		new(Index).Reset(History{}.Add(r))
		again, err := decodeRecord(appendRecord(nil, r))
		if err != nil || !cmp.Equal(r, again, compareRecords) {
			t.Fatalf("%+v became %+v, error %v; want no change", r, again, err)
		}
	})
}
