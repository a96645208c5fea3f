package rollout

import (
	"math"
	"testing"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/registry"
)

func policyAtHalf() *registry.Policy {
	r := &registry.Rollout{Version: "new", Share: 50}
	r.RolloutSettings = registry.RolloutSettings{Steps: []float64{50}, StepTime: 1}.WithDefaults()
	r.Step = 1
	return &registry.Policy{Rollout: r, Split: registry.Split{"new": 50}}
}

// Open circuit breakers leave the version only single tries, which hardly change its total.
func TestVersionThatBreaksLateInAStepGoesBack(t *testing.T) {
	s := newStep(policyAtHalf())
	add := func(canary tries) {
		rest := tries{count: 10_000, successful: 10_000}
		s.add(&reading{tries: groups{canary, rest}, healthyCanaries: 1, healthyRest: 1})
	}
	add(tries{count: 10_000, successful: 9_995, failed: 5})
	for range brokenReadings {
		add(tries{})
		if d := s.decide(0); d.action != fsm.Wait {
			t.Fatalf("got %+v, want a wait", d)
		}
		add(tries{count: 1, failed: 1})
	}
	if d := s.decide(0); d.action != fsm.RollBack {
		t.Errorf("got %+v, want a rollback", d)
	}
}

func TestBinomialTail(t *testing.T) {
	for _, test := range []struct{ k, n, p, want float64 }{
		{4, 4, 0.1, 1e-4}, {8, 10, 0.5, 56.0 / 1024}, {500_001, 1_000_001, 0.5, 0.5},
	} {
		if got := binomialTail(test.k, test.n, test.p); math.Abs(got/test.want-1) > 1e-5 {
			t.Errorf("%+v: got %g", test, got)
		}
	}
}
