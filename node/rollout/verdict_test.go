package rollout_test

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/registry"
)

type (
	reports = []api.TryReport
	split   = registry.Split
)

func tried(version string, result api.Result, count uint64, milliseconds time.Duration) api.TryReport {
	buckets := []api.LatencyBucket{{UpTo: registry.Duration(milliseconds * time.Millisecond), Count: count}}
	return api.TryReport{Version: version, Result: result, Count: count, Latencies: buckets}
}

func succeeded(version string, count uint64) api.TryReport {
	return tried(version, api.ResultSuccess, count, 1)
}
func failed(version string, count uint64) api.TryReport {
	return tried(version, api.ResultServerError, count, 1)
}

// release is a rollout of the version new, with steps of 10%, 50% and 90% for 10 s each.
type release struct {
	before   split
	tries    reports // every 5 s
	lastStep reports // replaces tries at 90%
	events   []event

	state   registry.RolloutState
	after   string                     // the split
	code    registry.RolloutReasonCode // empty for the usual one of the state
	says    string                     // in the message or a warning
	seconds int
}

// event is called in every second of a rollout, and with 0 before it.
type event func(c *cluster, second int)

func at(when int, do func(*cluster)) event {
	return func(c *cluster, second int) {
		if second == when {
			do(c)
		}
	}
}

func every(seconds int, do func(*cluster)) event {
	return func(c *cluster, second int) {
		if second > 0 && second%seconds == 0 {
			do(c)
		}
	}
}

// run returns how long the rollout has taken, and its warnings of the first minute.
func (r release) run(c *cluster) (seconds int, warnings string) {
	c.register("old")
	c.register("new")
	for _, e := range r.events {
		e(c, 0)
	}
	c.must(c.setSplit(r.before))
	c.must(c.start("new", registry.RolloutSettings{
		Steps:    []float64{10, 50},
		StepTime: registry.Duration(10 * time.Second),
		MaxWait:  registry.Duration(7 * time.Minute),
	}))
	time.Sleep(750 * time.Millisecond) // Nothing happens at the same time as a reading.
	for present := c.rollout(); present.State.Active(); present = c.rollout() {
		seconds++
		if seconds < 60 {
			warnings = cmp.Or(warnings, present.Warning)
		}
		if seconds%5 == 2 {
			tries := r.tries
			if present.Share == 90 && r.lastStep != nil {
				tries = r.lastStep
			}
			c.report(tries...)
		}
		for _, e := range r.events {
			e(c, seconds)
		}
		time.Sleep(time.Second)
	}
	return seconds, warnings
}

// Slow: it simulates about 40 rollouts, each of which checks a different rule.
func TestVerdicts(t *testing.T) {
	const promoted, back, undecided = registry.RolloutPromoted, registry.RolloutRolledBack, registry.RolloutUndecided
	good, old := succeeded("new", 180), succeeded("old", 180)
	both := reports{good, old}
	pinned, retried, earlier := failed("new", 50), failed("new", 50), failed("new", 50)
	pinned.Pinned, retried.Retry, earlier.Policy = true, true, 1
	crashAndReturn := func(version string) func(*cluster) {
		return func(c *cluster) { c.crash(version); c.register(version) }
	}
	oldDies := at(0, func(c *cluster) { c.setHealth("old", registry.Unhealthy) })
	usualCodes := map[registry.RolloutState]registry.RolloutReasonCode{
		promoted: registry.VerdictPassed, back: registry.VerdictFailures, undecided: registry.VerdictTimeout,
	}

	for name, test := range map[string]release{
		"good": {tries: both, state: promoted, seconds: 30, says: "1080 successful calls"},
		"a tenth fails": {
			tries: reports{good, failed("new", 20), old}, state: back, seconds: 25,
			says: "100 of its last 1000 calls failed (10%)",
		},
		"few calls, and all fail": {tries: reports{failed("new", 3), old}, state: back, seconds: 15},
		"a fifth gets 404": {
			tries: reports{good, tried("new", api.ResultClientError, 45, 1), old},
			state: back, seconds: 25, says: "4xx",
			code: registry.VerdictClientErrors,
		},
		"a twentieth gets 404": {
			tries: reports{good, tried("new", api.ResultClientError, 9, 1), old}, state: promoted, seconds: 30,
		},
		"slow": {
			tries: reports{tried("new", api.ResultSuccess, 90, 10), old}, state: back, seconds: 30,
			says: "median latency is 10ms",
			code: registry.VerdictSlowMedian,
		},
		"slow by less than 5 ms": {
			tries: reports{tried("new", api.ResultSuccess, 180, 4), old}, state: promoted, seconds: 30,
		},
		"the failures of the rest are fast": {
			tries: reports{
				tried("new", api.ResultSuccess, 180, 50), failed("new", 60),
				tried("old", api.ResultSuccess, 90, 50), failed("old", 110),
			},
			state: promoted, seconds: 30,
		},
		"tries that do not count": {tries: reports{good, old, pinned, retried, earlier}, state: promoted, seconds: 30},
		"overloaded at 90%": {
			tries: both, lastStep: reports{succeeded("new", 100), failed("new", 12), succeeded("old", 12)},
			state: back, seconds: 60,
		},
		"overloaded, and behind open breakers": {
			tries: both, lastStep: reports{succeeded("new", 2000), failed("new", 10), succeeded("old", 9000)},
			state: back, seconds: 45,
		},
		"both fail every call": {tries: reports{failed("new", 50), failed("old", 50)}, state: undecided, seconds: 420},

		"no calls": {
			state: undecided, seconds: 420, says: "--ingress",
			code: registry.VerdictNoTraffic,
		},
		"few calls": {tries: reports{succeeded("new", 5), succeeded("old", 5)}, state: promoted, seconds: 400},
		"too few calls": {
			tries: reports{succeeded("new", 1), succeeded("old", 1)}, state: undecided, seconds: 420,
			says: "--max-wait 39m or --min-calls 35",
		},

		"a slow fix for a broken rest": {
			tries: reports{tried("new", api.ResultSuccess, 20, 100), failed("old", 20), succeeded("old", 1)},
			state: promoted, seconds: 30, says: "the rest fails most",
			code: registry.VerdictBaselineFailing,
		},
		"a crashing fix for a broken rest": {
			tries: reports{good, failed("old", 20)}, events: []event{every(9, crashAndReturn("new"))},
			state: undecided, after: "new=10%", seconds: 420,
			code: registry.VerdictBaselineFailing,
		},
		"the rest is dead": {
			events: []event{oldDies}, state: promoted, seconds: 30, says: "nothing to compare",
			code: registry.VerdictBaselineDown,
		},
		"the rest is dead, and the fix fails": {
			events: []event{oldDies}, tries: reports{failed("new", 9)}, state: back, seconds: 15,
			code: registry.VerdictFailsAlone,
		},
		"the rest is worse": {
			tries: reports{succeeded("new", 2), succeeded("old", 7), failed("old", 3)},
			state: undecided, after: "new=50%", seconds: 420, says: "keeps its share",
			code: registry.VerdictBaselineFailing,
		},
		"the breakers of the rest stay open": {
			tries: reports{succeeded("new", 2)}, state: undecided, after: "new=50%", seconds: 420,
			code: registry.VerdictBaselineFailing,
		},
		"the rest restarts": {
			events: []event{
				at(23, func(c *cluster) { c.deregister("old") }),
				at(28, func(c *cluster) { c.register("old") }),
			},
			lastStep: both, state: undecided, seconds: 420, code: registry.VerdictNoTraffic,
		},

		"crashes": {
			tries: both, events: []event{every(9, crashAndReturn("new"))}, state: back, seconds: 30, says: "3 times",
			code: registry.VerdictCrashes,
		},
		"one crash": {tries: both, events: []event{at(3, crashAndReturn("new"))}, state: promoted, seconds: 55},
		"both crash": {
			tries: both, events: []event{every(4, crashAndReturn("new")), every(4, crashAndReturn("old"))},
			state: promoted, seconds: 30,
		},
		"flaps": {
			tries: both, state: back, seconds: 30,
			events: []event{every(9, func(c *cluster) {
				c.setHealth("new", registry.Unhealthy)
				c.setHealth("new", registry.Healthy)
			})},
			code: registry.VerdictCrashes,
		},
		"restarts within its lease": {
			tries: both, state: back, seconds: 20,
			events: []event{every(4, func(c *cluster) {
				i := instanceOf("new", "new")
				i.RegistrationID = fmt.Sprint(time.Now().Unix())
				c.must(send(c, apiclient.Register(i)))
			})},
			code: registry.VerdictCrashes,
		},
		"restarts without an exit status": {
			tries: both, state: back, seconds: 20,
			events: []event{every(4, func(c *cluster) { c.deregister("new"); c.register("new") })},
			code:   registry.VerdictCrashes,
		},
		"scales up and down": {
			tries: both, state: promoted, seconds: 30,
			events: []event{every(3, func(c *cluster) {
				id := fmt.Sprint(time.Now().Unix())
				c.must(send(c, apiclient.Register(instanceOf("new", id))))
				c.deregister(id)
			})},
		},
		"stops before its promotion": {
			tries: both, events: []event{at(29, func(c *cluster) { c.deregister("new") })}, state: back, seconds: 55,
			says: "no healthy instance for 30s",
			code: registry.VerdictUnhealthy,
		},
		"starts late": {
			events: []event{
				at(0, func(c *cluster) { c.deregister("new") }),
				at(100, func(c *cluster) { c.register("new") }),
			},
			tries: both, state: promoted, seconds: 130,
		},

		"an election": {
			tries: both, events: []event{at(16, (*cluster).elect)},
			state: promoted, seconds: 36, says: "1260 successful",
		},
		"elections all the time": {
			tries: both, events: []event{every(8, (*cluster).elect)}, state: undecided, seconds: 421,
		},
		"the policy changes all the time": {
			tries: reports{failed("new", 9), old}, state: back, seconds: 15,
			events: []event{every(1, func(c *cluster) {
				next := registry.Policy{PinHeader: fmt.Sprint(time.Now().Unix())}
				c.must(send(c, apiclient.ReplacePolicy(c.policy(), next, 0)))
			})},
		},

		"after a canary by hand": {before: split{"old": 95, "new": 5}, tries: both, state: promoted, seconds: 30},
		"has all calls already": {
			before: split{"new": 100}, state: promoted,
			code: registry.VerdictOnlyVersion,
		},
		"beside a broken beta": {
			before: split{"beta": 20, "next": 0}, events: []event{at(0, func(c *cluster) { c.register("beta") })},
			tries: reports{good, old, failed("beta", 9000)},
			state: promoted, after: "beta=20% next=0% old=0%", seconds: 30,
			says: "passed all steps",
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t)
				seconds, warnings := test.run(c)
				r := c.rollout()
				if r.State != test.state || seconds != test.seconds {
					t.Errorf("got %s after %d s, want %s after %d s: %s",
						r.State, seconds, test.state, test.seconds, r.Message)
				}
				if want := cmp.Or(test.code, usualCodes[test.state]); r.Reason.Code != want {
					t.Errorf("got the reason %s, want %s", r.Reason.Code, want)
				}
				if said := r.Message + "; " + warnings; !strings.Contains(said, test.says) {
					t.Errorf("got %q, want %q", said, test.says)
				}
				after := "new=0%"
				if test.state == promoted {
					after = "old=0%"
				}
				c.wantSplit(cmp.Or(test.after, after))
			})
		})
	}
}

func (c *cluster) wantSplit(want string) {
	c.t.Helper()
	if got := c.policy().Split.String(); got != want {
		c.t.Fatalf("the split is %q, want %q", got, want)
	}
}

func (c *cluster) wantConflict(err error, words string) {
	c.t.Helper()
	if !errors.Is(err, fault.ErrConflict) || !strings.Contains(err.Error(), words) {
		c.t.Fatalf("got the error %v, want a conflict with %q", err, words)
	}
}

func TestOnlyStepsAreWrittenAndTheLastPromotionCanBeAborted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		release{tries: reports{succeeded("new", 5), succeeded("old", 5)}}.run(c)
		first := c.rollout()
		if entries := c.leader.Machine.Applied() - first.ID; entries != 3 {
			t.Errorf("three steps took %d entries of the log", entries)
		}
		c.wantConflict(c.setSplit(split{"new": 0}), "to go back to old, run 'muster rollout payments --abort'")
		c.must(c.start("new", registry.RolloutSettings{})) // The pipeline runs again.
		if again := c.rollout(); again.ID != first.ID {
			t.Errorf("got %+v, want %+v", again, first)
		}

		c.register("next")
		c.must(c.start("next", registry.RolloutSettings{}))
		c.wantConflict(send(c, apiclient.AbortRollout(service, first.ID, 0)), "a newer rollout")
		for c.rollout().State.Active() {
			c.report(succeeded("next", 100), succeeded("new", 100))
			time.Sleep(5 * time.Second)
		}
		c.wantSplit("new=0% old=0%")
		c.must(c.abort())
		c.wantSplit("next=0% old=0%")
	})
}

func TestAfterAPromotion(t *testing.T) {
	startNext := func(c *cluster) {
		c.must(c.start("next", registry.RolloutSettings{}))
		c.register("next")
		time.Sleep(time.Second)
	}
	for name, test := range map[string]func(*cluster){
		"the version dies, so its fix is compared with the old one": func(c *cluster) {
			c.setHealth("new", registry.Unhealthy)
			startNext(c)
			c.wantSplit("next=5%")
		},
		"the calls go back by hand": func(c *cluster) {
			c.must(c.setSplit(split{"old": 100}))
			startNext(c)
			c.wantSplit("new=0% next=5%")
		},
		"the old version stops and starts for an abort": func(c *cluster) {
			c.deregister("old")
			c.wantSplit("")
			c.wantConflict(c.abort(), "start the old version")
			c.register("old")
			c.must(c.abort())
			c.wantSplit("new=0%")
		},
		"the next rollout keeps its rest": func(c *cluster) {
			startNext(c)
			c.wantConflict(c.setSplit(split{"new": 0}), "no version to compare with")
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t)
				release{tries: reports{succeeded("new", 200), succeeded("old", 200)}}.run(c)
				test(c)
			})
		})
	}
}

func TestOutdatedDecisionIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.register("old")
		c.register("new")
		c.must(c.start("new", registry.RolloutSettings{Steps: []float64{75}}))
		c.wantSplit("new=50%")
		proceed := fsm.DecideRollout{Service: service, PolicyIndex: c.policy().ModifyIndex, Action: fsm.Proceed}
		for _, want := range []error{nil, registry.ErrPreconditionFailed} {
			if _, err := c.leader.ProposeAsLeader(t.Context(), proceed); !errors.Is(err, want) {
				t.Errorf("got the error %v, want %v", err, want)
			}
		}
		c.wantSplit("new=75%")
	})
}

func TestRolloutWithoutInstancesEndsAfterHalfAnHour(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.must(c.start("new", registry.RolloutSettings{}))
		for _, want := range []registry.RolloutState{registry.RolloutWaiting, registry.RolloutUndecided} {
			time.Sleep(15*time.Minute + time.Second)
			if got := c.rollout().State; got != want {
				t.Errorf("got %s, want %s", got, want)
			}
			c.elect()
		}
	})
}

func TestRecordIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.register("old")
		c.register("0")
		for n := range 100 {
			c.must(c.start(fmt.Sprint(n), registry.RolloutSettings{}))
			c.must(c.abort())
		}
		c.must(c.setSplit(split{"a": 0}))
		c.wantSplit("0=0% 93=0% 94=0% 95=0% 96=0% 97=0% 98=0% 99=0% a=0%")

		for n := range 32 {
			c.register(fmt.Sprint(n))
		}
		if err := c.start("new", registry.RolloutSettings{}); !errors.Is(err, registry.ErrInvalid) {
			t.Errorf("with 33 versions, got the error %v", err)
		}
	})
}

func TestRejectedInstanceIsFailingOnlyAsTheFallback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.register("1")
		c.must(c.start("2", registry.RolloutSettings{}))
		c.register("2")
		c.must(c.abort())
		c.must(send(c, apiclient.ReportCalls(api.CallReport{
			From: "shop", To: service, Period: registry.Duration(time.Second), Count: 2, Failed: 2,
			Instances: []api.InstanceFailures{{ID: "2", FailedTries: 2, Cause: "status 500", Failing: true}},
		})))
		isFailing := func() bool {
			calls, err := apiclient.Do(t.Context(), c.client, apiclient.ListCalls(service, time.Minute))
			c.must(err)
			return calls.Body.Services[0].Instances[0].Failing
		}

		if isFailing() {
			t.Error("the instance is failing although it gets no calls")
		}
		c.deregister("1")
		if !isFailing() {
			t.Error("the instance is not failing although it gets all calls")
		}
	})
}
