package history

import (
	"errors"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/internal/operation"
)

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
				Rule:  Rule(rapid.IntRange(1, int(NumRules)-1).Draw(t, "rule")),
				By:    codec.Client{Address: rapid.String().Draw(t, "address"), UserAgent: rapid.String().Draw(t, "user agent")},
				Term:  rapid.Uint64().Draw(t, "term"),
				Check: rapid.String().Draw(t, "check"),
				Cause: operation.Cause{Evidence: rapid.String().Draw(t, "evidence"), SeenBy: rapid.SliceOfN(rapid.String(), 0, 3).Draw(t, "seen by")},
			},
		}
		for range rapid.IntRange(0, 2).Draw(t, "changes") {
			change := FieldChange{
				Field: rapid.String().Draw(t, "field"), Old: rapid.String().Draw(t, "old"), New: rapid.String().Draw(t, "new"),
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
		Service: "a", ID: "b", Cause: &Cause{Rule: RuleLeaseExpired, Cause: operation.Cause{Evidence: "late", SeenBy: []string{"n1"}}},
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
