package check

import (
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/history"
)

func TestFlappingInstanceIsDamped(t *testing.T) {
	runCluster(t, 3, func(c *testCluster) {
		check := tcpCheck()
		check.Interval, check.Timeout, check.Fall = registry.Duration(time.Second), registry.Duration(time.Second), 1
		c.register(1, check)
		start := time.Now()
		c.setResponse(func(string, string) probe.Result {
			if int(time.Since(start)/time.Second)%2 == 0 {
				return refused
			}
			return passed
		})
		entries := c.logEntries()
		for range 5 {
			time.Sleep(time.Minute)
			c.expect(registry.Unhealthy, 1)
		}
		if n := len(c.transitions()); n > 5 {
			t.Errorf("%d transitions; want at most 5", n)
		}
		if entries = c.logEntries() - entries; entries > 10 {
			t.Errorf("%d log entries; want at most 10", entries)
		}
		if reason := c.instance("i000").Checks[0].Reason; reason != registry.ReasonDamped {
			t.Errorf("reason %q; want damped", reason)
		}
		c.setFirst(0, passed)
		time.Sleep(minHold - time.Second)
		c.expect(registry.Healthy, 0)
		time.Sleep(3 * time.Second)
		c.expect(registry.Healthy, 1)
	})
}

func TestHoldTime(t *testing.T) {
	const failed, timedOut, passed = history.CauseCheckFailed, history.CauseCheckTimeout, history.CauseCheckPassed
	const reported, expired, deregistered = history.CauseReported, history.CauseLeaseExpired, history.CauseDeregistered
	type at struct {
		second int64
		rule   history.CauseCode
	}
	for name, c := range map[string]struct {
		transitions []at
		want        time.Duration
	}{
		"no failure":   {nil, 0},
		"two failures": {[]at{{1, failed}, {2, passed}, {3, failed}}, 0},
		"three failures": {
			[]at{{1, failed}, {2, passed}, {3, timedOut}, {4, passed}, {5, failed}}, 30 * time.Second,
		},
		"three within the window": {[]at{{0, failed}, {150, failed}, {300, failed}}, 30 * time.Second},
		"three in a longer time":  {[]at{{0, failed}, {150, failed}, {301, failed}}, 0},
		"four failures":           {slices.Repeat([]at{{1, failed}}, 4), time.Minute},
		"six failures":            {slices.Repeat([]at{{1, failed}}, 6), 4 * time.Minute},
		"seven failures":          {slices.Repeat([]at{{1, failed}}, 7), 5 * time.Minute},
		"a hundred failures":      {slices.Repeat([]at{{1, failed}}, 100), 5 * time.Minute},
		"reported by a user":      {[]at{{1, reported}, {2, reported}, {3, reported}, {4, failed}}, 0},
		"lease expired last":      {[]at{{1, failed}, {2, failed}, {3, failed}, {4, passed}, {9000, expired}}, 0},
		"registered again":        {[]at{{1, failed}, {2, failed}, {3, failed}, {4, deregistered}, {5, failed}}, 0},
		"another process": {
			[]at{{1, failed}, {2, failed}, {3, failed}, {4, history.CauseRegistered}, {5, failed}}, 0,
		},
	} {
		var transitions []*history.Transition
		for _, h := range slices.Backward(c.transitions) {
			to := history.ConditionUnhealthy
			switch h.rule {
			case passed:
				to = history.ConditionHealthy
			case history.CauseRegistered:
				to = history.ConditionUnknown
			case deregistered:
				to = history.ConditionAbsent
			}
			t := &history.Transition{To: to, Cause: &history.Cause{Code: h.rule}}
			t.Time = h.second * int64(time.Second)
			transitions = append(transitions, t)
		}
		if got := holdTime(transitions); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

func TestDampedInstanceReturnsAfterTheHoldTime(t *testing.T) {
	e := newEvaluatorTest(t)
	e.register("", "i0")
	for range flapThreshold {
		e.report(e.result("i0", registry.Healthy, false))
		e.report(e.result("i0", registry.Unhealthy, false))
	}
	passing := e.result("i0", registry.Healthy, false)
	if e.report(passing) != 1 || e.report(passing) != 0 {
		t.Error("the explanation is not written once")
	}
	const want = "flap damping: the instance is excluded from discovery until its checks have passed for 30s"
	if c := e.instance("i0").Checks[0]; c.Status != registry.Unhealthy || c.Explanation() != want {
		t.Errorf("%s: %s; want unhealthy: %s", c.Status, c.Explanation(), want)
	}
	passing.PassingFor = minHold
	if e.report(passing) != 1 || e.instance("i0").Status != registry.Healthy {
		t.Errorf("the instance does not return: %s", e.instance("i0").Checks[0].Output)
	}
}

func TestFlappingMakesFewTransitions(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		e := newEvaluatorTest(t)
		e.register("", "i0")
		passingFor := time.Duration(0)
		for range 300 {
			e.now = e.now.Add(time.Second)
			if rapid.IntRange(0, 3).Draw(rt, "passes") == 0 {
				r := e.result("i0", registry.Healthy, false)
				r.PassingFor = passingFor
				passingFor += time.Second
				e.report(r)
			} else {
				passingFor = 0
				e.report(e.result("i0", registry.Unhealthy, false))
			}
		}
		if n := len(e.history["i0"]); n > 6 {
			rt.Fatalf("%d transitions; want at most 6", n)
		}
	})
}
