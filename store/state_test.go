package store

import (
	"fmt"
	"runtime"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/internal/operation"
)

func TestOldestIdempotencyRecordIsRemoved(t *testing.T) {
	full := addRecords(IdempotencyRecords{}, MaxIdempotencyRecords)
	next, removed := full.Add(newRecord("one more"))
	if removed == nil || removed.Key != "k0" || next.First() != 1 || next.Next() != MaxIdempotencyRecords+1 {
		t.Fatalf("removed %+v, left are %d to %d", removed, next.First(), next.Next())
	}
	next = addRecords(next, 1000)
	var want codec.Hash
	for number, record := range next.Since(0) {
		want.AddAll(idempotencyHash(number, record))
	}
	if want != next.Hash() {
		t.Error("the hash is wrong")
	}
	if full.First() != 0 || full.Next() != MaxIdempotencyRecords {
		t.Error("the original has changed")
	}
}

func TestIdempotencyRecordsAreImmutable(t *testing.T) {
	base := addRecords(IdempotencyRecords{}.SkipTo(200), 100)
	want := recordKeys(base)
	one, _ := base.Add(newRecord("one"))
	other, _ := base.Add(newRecord("other"))
	if !slices.Equal(recordKeys(base), want) || recordKeys(one)[100] != "300 one" || recordKeys(other)[100] != "300 other" {
		t.Error("the copies share a changed slot")
	}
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
	cause := func(node string) codec.Cause {
		return codec.Cause{
			Rule: operation.RuleLeaseExpired, Term: 3, Cause: operation.Cause{Evidence: "no heartbeat", SeenBy: []string{node}},
		}
	}
	h := History{}.Add(newTransition(0), cause("n1")).Add(newTransition(1), cause("n1")).Add(newTransition(2), cause("n2"))
	if h.At(0).Cause != h.At(1).Cause || h.At(1).Cause == h.At(2).Cause {
		t.Errorf("%p, %p, %p", h.At(0).Cause, h.At(1).Cause, h.At(2).Cause)
	}
}

func TestHashOfRestoreStaging(t *testing.T) {
	one := RestoreStaging{}.Add("a", []byte("one"))
	hashes := map[string]string{}
	for name, s := range map[string]RestoreStaging{
		"empty":                   {},
		"one chunk":               one,
		"another restore":         RestoreStaging{}.Add("b", []byte("one")),
		"another chunk":           RestoreStaging{}.Add("a", []byte("two")),
		"two chunks":              one.Add("a", []byte("two")),
		"another order":           RestoreStaging{}.Add("a", []byte("two")).Add("a", []byte("one")),
		"the same chunk twice":    one.Add("a", []byte("one")),
		"finished":                one.Finish(RestoreResult{ID: "a", Index: 1}),
		"finished at 2":           one.Finish(RestoreResult{ID: "a", Index: 2}),
		"finished with instances": one.Finish(RestoreResult{ID: "a", Index: 1, Instances: 1}),
		"finished with services":  one.Finish(RestoreResult{ID: "a", Index: 1, Services: 1}),
		"finished and a chunk":    one.Finish(RestoreResult{ID: "a", Index: 1}).Add("b", []byte("one")),
	} {
		hash := s.Hash().String()
		if other, ok := hashes[hash]; ok {
			t.Errorf("%q and %q have the same hash", name, other)
		}
		hashes[hash] = name
	}
	if one.Discard().Hash() != (RestoreStaging{}).Hash() {
		t.Error("discarded chunks count in the hash")
	}
}

// BenchmarkHistoryMemory reports the memory per transition, with and without a common cause.
func BenchmarkHistoryMemory(b *testing.B) {
	for name, causes := range map[string]uint64{"common cause": 1, "different causes": MaxTransitions} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				var before, after runtime.MemStats
				runtime.GC()
				runtime.ReadMemStats(&before)
				var h History
				for n := range uint64(MaxTransitions) {
					evidence := fmt.Sprint("cause ", n%causes)
					h = h.Add(newTransition(n), codec.Cause{Rule: operation.RuleReported, Cause: operation.Cause{Evidence: evidence}})
				}
				runtime.GC()
				runtime.ReadMemStats(&after)
				b.ReportMetric(float64(after.HeapAlloc-before.HeapAlloc)/MaxTransitions, "B/transition")
				runtime.KeepAlive(h)
			}
		})
	}
}

func addRecords(r IdempotencyRecords, n int) IdempotencyRecords {
	for range n {
		r, _ = r.Add(newRecord(fmt.Sprint("k", r.Next())))
	}
	return r
}

func newRecord(key string) *codec.IdempotencyRecord {
	return &codec.IdempotencyRecord{Key: key, Index: 7, Effects: []codec.Effect{codec.EffectCreated | codec.EffectChanged, 0}}
}

func recordKeys(r IdempotencyRecords) (keys []string) {
	for number, record := range r.Since(0) {
		keys = append(keys, fmt.Sprint(number, " ", record.Key))
	}
	return keys
}

func newTransition(n uint64) *codec.Transition {
	return &codec.Transition{Service: "orders", ID: fmt.Sprint("i", n), Index: n, Time: int64(n), To: operation.ConditionHealthy}
}

// changeHistory adds and removes random transitions.
func changeHistory(t *rapid.T, h History) History {
	for range rapid.IntRange(0, 600).Draw(t, "transitions") {
		h = h.Add(newTransition(h.Next()), codec.Cause{Rule: operation.RuleRegistered, Term: h.Next() / 10})
	}
	for range rapid.IntRange(0, 50).Draw(t, "removed") {
		for number := range h.Since(h.First() + uint64(rapid.IntRange(0, 700).Draw(t, "number"))) {
			h = h.Remove(number)
			break
		}
	}
	return h
}
