package history

import (
	"fmt"
	"runtime"
	"testing"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/internal/operation"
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
	h := History{}.Add(newTransition(0), cause("n1")).Add(newTransition(1), cause("n1")).Add(newTransition(2), cause("n2"))
	if h.At(0).Cause != h.At(1).Cause || h.At(1).Cause == h.At(2).Cause {
		t.Errorf("got %p, %p, %p; want only the first two causes shared", h.At(0).Cause, h.At(1).Cause, h.At(2).Cause)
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
					h = h.Add(newTransition(n), Cause{Rule: RuleReported, Cause: operation.Cause{Evidence: evidence}})
				}
				runtime.GC()
				runtime.ReadMemStats(&after)
				b.ReportMetric(float64(after.HeapAlloc-before.HeapAlloc)/MaxTransitions, "B/transition")
				runtime.KeepAlive(h)
			}
		})
	}
}
