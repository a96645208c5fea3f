package codec_test

import (
	"errors"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/internal/operation"
	"github.com/musterhq/muster/registry"
)

func TestIdempotencyRecordRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := &codec.IdempotencyRecord{
			Key:             rapid.StringMatching("[!-~]{1,64}").Draw(t, "key"),
			Index:           rapid.Uint64().Draw(t, "index"),
			Error:           codec.ErrorCode(rapid.IntRange(0, int(codec.CodePreconditionFailed)).Draw(t, "refusal")),
			FailedOperation: rapid.IntRange(0, 511).Draw(t, "position"),
		}
		copy(want.Request[:], rapid.SliceOfN(rapid.Byte(), 16, 16).Draw(t, "request"))
		for range rapid.IntRange(0, 5).Draw(t, "operations") {
			want.Effects = append(want.Effects, codec.Effect(rapid.IntRange(0, 3).Draw(t, "effect")))
		}
		got, err := codec.DecodeIdempotencyRecord(codec.AppendIdempotencyRecord(nil, want))
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Fatal(diff)
		}
	})
}

func FuzzDecodeIdempotencyRecord(f *testing.F) {
	f.Add(codec.AppendIdempotencyRecord(nil, &codec.IdempotencyRecord{Key: "k1", Index: 3, Error: codec.CodeServiceNotFound}))
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := codec.DecodeIdempotencyRecord(b)
		if err != nil {
			if !errors.Is(err, codec.ErrCorrupt) {
				t.Fatal(err)
			}
			return
		}
		again, err := codec.DecodeIdempotencyRecord(codec.AppendIdempotencyRecord(nil, r))
		if err != nil || !cmp.Equal(r, again) {
			t.Fatalf("%+v became %+v, error %v", r, again, err)
		}
	})
}

func TestRegistryErrorsHaveCodes(t *testing.T) {
	for _, err := range []error{
		registry.ErrInvalid, registry.ErrServiceNotFound, registry.ErrInstanceNotFound,
		registry.ErrCheckNotFound, registry.ErrPreconditionFailed,
	} {
		if refusal := codec.ErrorCodeOf(&operation.Error{Position: 3, Err: err}); !errors.Is(refusal.Err(), err) {
			t.Errorf("%v became %v", err, refusal.Err())
		}
	}
}

func TestTransitionRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := &codec.Transition{
			Service: rapid.StringMatching("[!-~]{1,9}").Draw(t, "service"),
			ID:      rapid.StringMatching("[!-~]{1,9}").Draw(t, "id"),
			Index:   rapid.Uint64().Draw(t, "index"),
			Time:    rapid.Int64().Draw(t, "time"),
			From:    operation.Condition(rapid.IntRange(0, int(operation.NumConditions)-1).Draw(t, "from")),
			To:      operation.Condition(rapid.IntRange(0, int(operation.NumConditions)-1).Draw(t, "to")),
			Cause: &codec.Cause{
				Rule:  operation.Rule(rapid.IntRange(1, int(operation.NumRules)-1).Draw(t, "rule")),
				By:    codec.Client{Address: text().Draw(t, "address"), UserAgent: text().Draw(t, "user agent")},
				Term:  rapid.Uint64().Draw(t, "term"),
				Check: text().Draw(t, "check"),
				Cause: operation.Cause{Evidence: text().Draw(t, "evidence"), SeenBy: rapid.SliceOfN(text(), 0, 3).Draw(t, "seen by")},
			},
		}
		for range rapid.IntRange(0, 2).Draw(t, "changes") {
			change := operation.FieldChange{
				Field: text().Draw(t, "field"), Old: text().Draw(t, "old"), New: text().Draw(t, "new"),
			}
			want.Cause.Changes = append(want.Cause.Changes, change)
		}
		got, err := codec.DecodeTransition(codec.AppendTransition(nil, want))
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, got, cmpopts.EquateEmpty()); diff != "" {
			t.Fatal(diff)
		}
		if want.From.String() == "" || want.Cause.Rule.String() == "" {
			t.Fatal("it has no words for what it holds")
		}
	})
}

func TestDecodeTransitionRejectsUnknownValues(t *testing.T) {
	good := codec.Transition{Service: "a", ID: "b", Cause: &codec.Cause{Rule: operation.RuleRegistered}}
	rule, condition, none := good, good, good
	rule.Cause = &codec.Cause{Rule: operation.NumRules}
	condition.To = operation.NumConditions
	none.ID = ""
	for _, bad := range []codec.Transition{rule, condition, none} {
		if _, err := codec.DecodeTransition(codec.AppendTransition(nil, &bad)); !errors.Is(err, codec.ErrCorrupt) {
			t.Errorf("%+v was read with the error %v", bad, err)
		}
	}
}

func FuzzDecodeTransition(f *testing.F) {
	f.Add(codec.AppendTransition(nil, &codec.Transition{
		Service: "a", ID: "b", Cause: &codec.Cause{Rule: operation.RuleLeaseExpired, Cause: operation.Cause{Evidence: "late", SeenBy: []string{"n1"}}},
	}))
	f.Add(codec.AppendTransition(nil, &codec.Transition{Service: "a", ID: "b", Cause: &codec.Cause{
		Rule: operation.RuleRegistered, By: codec.Client{Address: "10.0.0.7", UserAgent: "curl/8"},
		Cause: operation.Cause{Changes: []operation.FieldChange{{Field: "port", Old: "80", New: "81"}}},
	}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		tr, err := codec.DecodeTransition(b)
		if err != nil {
			if !errors.Is(err, codec.ErrCorrupt) {
				t.Fatal(err)
			}
			return
		}
		again, err := codec.DecodeTransition(codec.AppendTransition(nil, tr))
		if err != nil || !cmp.Equal(tr, again, cmpopts.EquateEmpty()) {
			t.Fatalf("%+v became %+v, error %v", tr, again, err)
		}
	})
}
