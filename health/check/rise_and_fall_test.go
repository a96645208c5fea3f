package check

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/registry"
)

func TestStatusChangesAtTheThresholds(t *testing.T) {
	const (
		p, w, f, s, x = probe.Passed, probe.Warning, probe.Failed, probe.Timeout, probe.Error
		ok, bad       = registry.Healthy, registry.Unhealthy
		warn, none    = registry.Warning, registry.Unknown
	)
	for name, c := range map[string]struct {
		status   registry.Status
		outcomes []probe.Outcome
		want     []registry.Status
	}{
		"the first result decides": {none, []probe.Outcome{x, f, p, p}, []registry.Status{none, bad, bad, ok}},
		"three failures of any kind": {
			ok, []probe.Outcome{f, s, f, p, p}, []registry.Status{ok, ok, bad, bad, ok},
		},
		"a pass resets the failures": {
			ok, []probe.Outcome{f, f, p, f, f, f}, []registry.Status{ok, ok, ok, ok, ok, bad},
		},
		"errors do not count": {
			ok, []probe.Outcome{f, x, f, x, f}, []registry.Status{ok, ok, ok, ok, bad},
		},
		"two passes after warnings": {warn, []probe.Outcome{p, p}, []registry.Status{warn, ok}},
		"a warning ends a failure":  {bad, []probe.Outcome{p, w}, []registry.Status{bad, warn}},
		"three warnings": {
			ok, []probe.Outcome{w, p, w, w, w}, []registry.Status{ok, ok, ok, ok, warn},
		},
		"a failing check that had warnings": {warn, []probe.Outcome{f, f, f}, []registry.Status{warn, warn, bad}},
	} {
		var results thresholdCounter
		check := registry.Check{Status: c.status, Rise: 2, Fall: 3}
		for n, outcome := range c.outcomes {
			results.add(outcome, time.Now())
			if check.Status = results.status(&check); check.Status != c.want[n] {
				t.Errorf("%s: %s after %v, want %s", name, check.Status, c.outcomes[:n+1], c.want[n])
			}
		}
	}
}

func TestStatusFollowsTheLastResultsInARow(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		check := registry.Check{
			Rise: rapid.IntRange(1, 4).Draw(t, "rise"), Fall: rapid.IntRange(1, 4).Draw(t, "fall"),
			Status: rapid.SampledFrom([]registry.Status{registry.Unknown, registry.Healthy, registry.Unhealthy}).
				Draw(t, "status"),
		}
		var results thresholdCounter
		good, bad := 0, 0
		for _, o := range rapid.SliceOf(rapid.SampledFrom(probe.Outcomes)).Draw(t, "outcomes") {
			switch {
			case o.Good():
				good, bad = good+1, 0
			case o.Conclusive():
				good, bad = 0, bad+1
			}
			before := check.Status
			results.add(o, time.Now())
			check.Status = results.status(&check)
			healthy := check.Status == registry.Healthy || check.Status == registry.Warning
			want := bad < check.Fall
			switch before {
			case registry.Unknown:
				if good+bad == 0 {
					continue
				}
				want = good > 0
			case registry.Unhealthy:
				want = good >= check.Rise
			}
			if healthy != want {
				t.Fatalf("%s after %d passes and %d failures in a row: %+v; want healthy = %t", check.Status, good, bad,
					check, want)
			}
		}
	})
}
