package history

import (
	"errors"
	"fmt"
	"runtime"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/registry/operation"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/memlimit"
)

func newTransition(n uint64) *Transition {
	return &Transition{Service: "orders", ID: fmt.Sprint("i", n), Index: n, Time: int64(n), To: ConditionHealthy}
}

// changeHistory adds and removes random transitions.
func changeHistory(t *rapid.T, h History) History {
	for range rapid.IntRange(0, 600).Draw(t, "transitions") {
		h = h.Add(newTransition(h.Next()), Cause{Rule: RuleRegistered, Term: h.Next() / 10})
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
			want.AddAll(transitionHash(number, transition))
		}
		if h.Hash() != want {
			t.Fatal("the hash differs from that of the transitions")
		}
	})
}

func TestTransitionsShareTheirCause(t *testing.T) {
	cause := func(node string) Cause {
		return Cause{
			Rule: RuleLeaseExpired, Term: 3, Cause: operation.Cause{Evidence: "no heartbeat", SeenBy: []string{node}},
		}
	}
	h := History{}.Add(newTransition(0), cause("n1")).Add(newTransition(1), cause("n1")).
		Add(newTransition(2), cause("n2"))
	if h.At(0).Cause != h.At(1).Cause || h.At(1).Cause == h.At(2).Cause {
		t.Errorf("got %p, %p, %p; want only the first two causes shared", h.At(0).Cause, h.At(1).Cause, h.At(2).Cause)
	}
}

// BenchmarkHistoryMemory reports the memory per transition, with and without a common cause.
func BenchmarkHistoryMemory(b *testing.B) {
	for name, causes := range map[string]uint64{"common cause": 1, "different causes": memlimit.MaxInstances} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				var before, after runtime.MemStats
				runtime.GC()
				runtime.ReadMemStats(&before)
				var h History
				for n := range uint64(memlimit.MaxInstances) {
					evidence := fmt.Sprint("cause ", n%causes)
					h = h.Add(newTransition(n), Cause{Rule: RuleReported, Cause: operation.Cause{Evidence: evidence}})
				}
				runtime.GC()
				runtime.ReadMemStats(&after)
				b.ReportMetric(float64(after.HeapAlloc-before.HeapAlloc)/memlimit.MaxInstances, "B/transition")
				runtime.KeepAlive(h)
			}
		})
	}
}

func TestTransitionRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := &Transition{
			Service: rapid.StringMatching("[!-~]{1,9}").Draw(t, "service"),
			ID:      rapid.StringMatching("[!-~]{1,9}").Draw(t, "id"),
			Index:   rapid.Uint64().Draw(t, "index"),
			Time:    rapid.Int64().Draw(t, "time"),
			From:    Condition(rapid.IntRange(0, int(NumConditions)-1).Draw(t, "from")),
			To:      Condition(rapid.IntRange(0, int(NumConditions)-1).Draw(t, "to")),
			Cause: &Cause{
				Rule: Rule(rapid.IntRange(1, int(NumRules)-1).Draw(t, "rule")),
				By: codec.Client{
					Address: rapid.String().Draw(t, "address"), UserAgent: rapid.String().Draw(t, "user agent"),
				},
				Term:  rapid.Uint64().Draw(t, "term"),
				Check: rapid.String().Draw(t, "check"),
				Cause: operation.Cause{
					Evidence: rapid.String().Draw(t, "evidence"),
					SeenBy:   rapid.SliceOfN(rapid.String(), 0, 3).Draw(t, "seen by"),
				},
			},
		}
		for range rapid.IntRange(0, 2).Draw(t, "changes") {
			change := FieldChange{
				Field: rapid.String().Draw(t, "field"), Old: rapid.String().Draw(t, "old"),
				New: rapid.String().Draw(t, "new"),
			}
			want.Cause.Changes = append(want.Cause.Changes, change)
		}
		got, err := decodeTransition(appendTransition(nil, want))
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, got, cmpopts.EquateEmpty()); diff != "" {
			t.Fatalf("(-want +got):\n%s", diff)
		}
		if want.From.String() == "" || want.Cause.Rule.String() == "" {
			t.Fatal("it has no words for what it holds")
		}
	})
}

func TestDecodeTransitionRejectsUnknownValues(t *testing.T) {
	good := Transition{Service: "a", ID: "b", Cause: &Cause{Rule: RuleRegistered}}
	rule, condition, none := good, good, good
	rule.Cause = &Cause{Rule: NumRules}
	condition.To = NumConditions
	none.ID = ""
	for _, bad := range []Transition{rule, condition, none} {
		if _, err := decodeTransition(appendTransition(nil, &bad)); !errors.Is(err, codec.ErrCorrupt) {
			t.Errorf("%+v was read with the error %v; want ErrCorrupt", bad, err)
		}
	}
}

func FuzzDecodeTransition(f *testing.F) {
	f.Add(appendTransition(nil, &Transition{
		Service: "a", ID: "b",
		Cause: &Cause{Rule: RuleLeaseExpired, Cause: operation.Cause{Evidence: "late", SeenBy: []string{"n1"}}},
	}))
	f.Add(appendTransition(nil, &Transition{Service: "a", ID: "b", Cause: &Cause{
		Rule: RuleRegistered, By: codec.Client{Address: "10.0.0.7", UserAgent: "curl/8"},
		Changes: []FieldChange{{Field: "port", Old: "80", New: "81"}},
	}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		tr, err := decodeTransition(b)
		if err != nil {
			if !errors.Is(err, codec.ErrCorrupt) {
				t.Fatal(err)
			}
			return
		}
		again, err := decodeTransition(appendTransition(nil, tr))
		if err != nil || !cmp.Equal(tr, again, cmpopts.EquateEmpty()) {
			t.Fatalf("%+v became %+v, error %v; want no change", tr, again, err)
		}
	})
}
