package condition_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/fsm"
	musterhttp "github.com/musterhq/muster/http"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/node/condition"
	"github.com/musterhq/muster/registry"
)

func TestLastInstance(t *testing.T) {
	const crashed = "down crashed: its last instance, a, crashed with SIGKILL"
	for name, test := range map[string]struct {
		steps func(*cluster)
		want  string
	}{
		"crashes":             {func(c *cluster) { c.end("shop", "a", killed) }, crashed},
		"is stopped":          {func(c *cluster) { c.end("shop", "a", nil) }, ""},
		"exits with status 0": {func(c *cluster) { c.end("shop", "a", new(registry.Exit)) }, ""},
		"crashes and returns": {func(c *cluster) {
			c.end("shop", "a", killed)
			c.register("shop", "b")
		}, "working"},
		"crashes, returns and is stopped": {func(c *cluster) {
			c.end("shop", "a", killed)
			c.register("shop", "a")
			c.end("shop", "a", nil)
		}, ""},
		"crashes and is starting again": {func(c *cluster) {
			c.end("shop", "a", killed)
			c.register("shop", "a", withCheck)
		}, crashed + "; a is starting"},
		"crashes again and again": {func(c *cluster) {
			for range 200 {
				c.register("shop", "a")
				c.end("shop", "a", killed)
			}
		}, crashed + ", 200 times in a row"},
		"is stopped after another one has crashed": {func(c *cluster) {
			c.register("shop", "b")
			c.end("shop", "b", killed)
			c.end("shop", "a", nil)
		}, ""},
		"is replaced by one that can't start": {func(c *cluster) {
			c.end("shop", "a", nil)
			c.failToStart("shop", "b")
			c.failToStart("shop", "b")
		}, "down start_failed: b crashed at startup with status 2, 2 times in a row"},
		"crashes, and a copy from another site comes and goes": {func(c *cluster) {
			c.end("shop", "a", killed)
			c.register("shop", "cluster:west:a-0123abcd")
			c.want("shop", "degraded failover: served from west")
			c.end("shop", "cluster:west:a-0123abcd", nil)
		}, crashed},
		"loses power": {func(c *cluster) {
			c.register("shop", "a", withLease)
			time.Sleep(30 * time.Second)
			c.want("shop", "down unhealthy: a is not sending heartbeats at 127.0.0.1")
			time.Sleep(2 * time.Minute)
		}, "down removed: its last instance, a, was removed because it stopped sending heartbeats"},
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, func(c *cluster) {
				c.register("shop", "a")
				test.steps(c)
				c.want("shop", test.want)

				// A node that has just started gives the same answer.
				c.follower = c.log.Join("n3", "")
				c.want("shop", test.want)
			})
		})
	}
}

func TestCrashLoopDegradesAServiceWhileItsProcessIsUp(t *testing.T) {
	withCluster(t, func(c *cluster) {
		for range 3 {
			c.register("shop", "a")
			c.want("shop", "working")
			c.end("shop", "a", killed)
		}
		c.register("shop", "a")
		time.Sleep(59 * time.Second)
		c.want("shop", "degraded crash_loop: a crashed with SIGKILL, 3 times in a row")
		time.Sleep(time.Second)
		c.want("shop", "working")

		for range 3 {
			c.failToStart("shop", "b")
		}
		c.want("shop", "degraded crash_loop: b crashed at startup with status 2, 3 times in a row")
		c.end("shop", "a", nil)
		c.want("shop", "")
	})
}

func TestCrashIsForgottenAfterADay(t *testing.T) {
	withCluster(t, func(c *cluster) {
		c.failToStart("shop", "a")
		began := time.Now()
		time.Sleep(24*time.Hour - time.Second)
		if s := c.want("shop", "down start_failed: a crashed at startup with status 2"); !s.Since.Equal(began) {
			t.Errorf("it is down since %s, want %s", s.Since, began)
		}
		time.Sleep(time.Second)
		c.want("shop", "")
	})
}

func TestInstances(t *testing.T) {
	withCluster(t, func(c *cluster) {
		c.register("shop", "a", withCheck)
		c.want("shop", "unknown starting: a is starting")
		c.register("shop", "b")
		c.want("shop", "working: a is starting")
		c.register("shop", "a")
		c.setHealth("shop", "a", registry.Unknown)
		c.want("shop", "degraded unhealthy: a has an unknown status")
		c.setHealth("shop", "b", registry.Unhealthy)
		c.want("shop", "down unhealthy: b is reported as unhealthy at 127.0.0.1; a has an unknown status")
		c.maintain("shop", "a")
		c.want("shop", "down unhealthy: b is reported as unhealthy at 127.0.0.1; a in maintenance")
		c.setHealth("shop", "b", registry.Healthy)
		c.want("shop", "working: a in maintenance")
		c.maintain("shop", "b")
		c.want("shop", "maintenance maintenance: 2 instances in maintenance")
		c.report(calls("web", "shop", 10, 10))
		c.want("shop", "maintenance maintenance: 100% of calls failing (status 5xx); 2 instances in maintenance")

		c.register("search", "cluster:west:a-0123abcd")
		c.want("search", "working: served from west")
	})
}

func (c *cluster) setPolicy(p registry.Policy) {
	c.Helper()
	c.must(c.leader.Propose(c.Context(), fsm.PolicyChange{Policy: p.Normalize()}))
}

func TestRejectedVersion(t *testing.T) {
	withCluster(t, func(c *cluster) {
		c.register("shop", "old", version("1"))
		c.setPolicy(registry.Policy{Service: "shop", AutoRollout: new(registry.Duration(time.Hour))})
		c.register("shop", "new", version("2"))
		if s := c.want("shop", "working"); !maps.Equal(s.Split, registry.Split{"2": 5}) || s.Receiving != 2 {
			t.Errorf("got %+v, want a canary at 5%%", s)
		}

		abort := fsm.RolloutChange{Service: "shop", Version: "2", Action: api.RolloutAbort}
		c.must(c.leader.Propose(c.Context(), abort))
		s := c.want("shop", "working: new has a rejected version and gets no traffic")
		if !slices.Equal(s.Receivers, []string{"old"}) || s.Idle["new"] != api.IdleRejected {
			t.Errorf("got the receivers %q and the idle instances %q, want old and new", s.Receivers, s.Idle)
		}
		c.setHealth("shop", "new", registry.Unhealthy)
		c.want("shop", "working: new has a rejected version and gets no traffic")
		c.setHealth("shop", "new", registry.Healthy)

		c.maintain("shop", "old")
		const rest = "all traffic is going to a rejected version: 2; old in maintenance"
		if s := c.want("shop", "degraded rejected_version: "+rest); !slices.Equal(s.Receivers, []string{"new"}) {
			t.Errorf("got the receivers %q, want new", s.Receivers)
		}
		c.report(calls("web", "shop", 10_000, 9_996))
		c.want("shop", "down calls_failing: >99.9% of calls failing (status 5xx); "+rest)
	})
}

func TestInstancesWithoutTheIdentityThatTheRulesNeed(t *testing.T) {
	withCluster(t, func(c *cluster) {
		c.register("shop", "a")
		c.setPolicy(registry.Policy{Service: "shop", Access: &registry.Access{Enforce: true}})
		c.want("shop", "down no_identity: access rules are enforced, but a has no identity")
	})
}

func TestCalls(t *testing.T) {
	for want, reports := range map[string][2]api.CallReport{
		"working": {calls("web", "shop", 10, 5), calls("job", "shop", 991, 0)},
		"degraded calls_failing: 1% of calls failing (status 5xx)": {
			calls("web", "shop", 10, 10), calls("job", "shop", 990, 0),
		},
		"degraded calls_failing: 100% of calls failing (status 5xx)": {
			calls("web", "shop", 2, 2), calls("job", "shop", 2, 2),
		},
		"down calls_failing: 90% of calls failing (status 5xx)": {
			calls("web", "shop", 9, 9), calls("job", "shop", 1, 0),
		},
	} {
		withCluster(t, func(c *cluster) {
			c.register("shop", "a")
			c.reportTo(c.leader, reports[0])
			c.reportTo(c.follower, reports[1])
			c.want("shop", want)
			time.Sleep(30 * time.Second)
			c.want("shop", want)
			time.Sleep(30*time.Second + interval)
			c.want("shop", "working")
		})
	}
}

func TestFailuresThatRetriesHide(t *testing.T) {
	withCluster(t, func(c *cluster) {
		c.register("shop", "a", version("1"))
		c.register("shop", "b", version("2"))
		r := calls("web", "shop", 100, 0)
		r.Tries = []api.TryReport{
			{Version: "1", Result: api.ResultSuccess, Count: 100}, {Version: "2", Result: api.ResultTimeout, Count: 20},
		}
		r.Instances = []api.InstanceFailures{{
			ID: "b", FailedTries: 20, Cause: "timeout", Failing: true,
			SuccessesElsewhere: 100, SuccessesAtOtherVersions: 100,
		}}
		c.report(r)
		c.want("shop", "degraded instance_failing: b is failing with timeout")
		c.setPolicy(registry.Policy{Service: "shop", Split: registry.Split{"2": 20}})
		c.want("shop", "degraded version_failing: version 2 has a failure rate of 100% per try (timeout)")
		c.setPolicy(registry.Policy{Service: "shop", Split: registry.Split{"2": 0}})
		c.want("shop", "working")

		// Callers avoid the instance, so it has no more failed tries.
		c.setPolicy(registry.Policy{Service: "shop"})
		time.Sleep(2 * time.Minute)
		r = calls("web", "shop", 100, 0)
		r.Instances = []api.InstanceFailures{{ID: "b", Cause: "timeout", Failing: true}}
		c.report(r, calls("shop", "bank", 100, 0))
		if first := c.list(condition.Query{}).CheckFirst; first != "shop" {
			t.Errorf("check %q first, want shop", first)
		}
	})
}

// A caller names an instance as failing until a try succeeds, even if the process has long been gone.
func TestFailuresFromBeforeARecoveryDoNotCount(t *testing.T) {
	failing := func(failedTries uint64) api.CallReport {
		r := calls("web", "shop", 100, 0)
		r.Instances = []api.InstanceFailures{{ID: "b", FailedTries: failedTries, Cause: "timeout", Failing: true}}
		return r
	}
	const degraded = "degraded instance_failing: b is failing with timeout"
	for name, comeBack := range map[string]func(*cluster){
		"new process": func(c *cluster) {
			c.end("shop", "b", nil)
			c.register("shop", "b")
		},
		"healthy again": func(c *cluster) {
			c.setHealth("shop", "b", registry.Unhealthy)
			c.setHealth("shop", "b", registry.Healthy)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, func(c *cluster) {
				repeatWithoutTries := func(want string) {
					c.Helper()
					for range 2 * time.Minute / interval {
						time.Sleep(interval)
						c.report(failing(0))
					}
					c.want("shop", want)
				}
				c.register("shop", "a")
				c.register("shop", "b")
				c.report(failing(2))
				repeatWithoutTries(degraded)

				comeBack(c)
				c.want("shop", "working")
				repeatWithoutTries("working")

				c.report(failing(1))
				c.want("shop", degraded)
			})
		})
	}
}

func TestCalledServiceWithoutInstances(t *testing.T) {
	withCluster(t, func(c *cluster) {
		c.report(calls("web", "shop", 10, 10), calls("web", "stock", 10, 0))
		c.want("shop", "down not_registered: 100% of calls failing; no instances registered")
		c.want("stock", "")
	})
}

func TestCallersKeepInstancesWhoseHeartbeatsAreLost(t *testing.T) {
	withCluster(t, func(c *cluster) {
		c.register("shop", "a", withLease)
		time.Sleep(time.Minute)
		c.report(calls("web", "shop", 10, 0))
		const silent = "a is not sending heartbeats at 127.0.0.1"
		c.want("shop", "degraded no_heartbeats: only callers that already know the instances can reach them; "+silent)
		c.report(calls("web", "shop", 10, 10))
		c.want("shop", "down unhealthy: 50% of calls failing (status 5xx); "+silent)
	})
}

func TestOldStateMakesEverythingUnknown(t *testing.T) {
	withCluster(t, func(c *cluster) {
		c.register("shop", "a")
		c.failToStart("stock", "a")
		c.follower.Pause()
		time.Sleep(condition.MaxStateAge)
		c.want("shop", "working")
		time.Sleep(time.Second)
		const stale = "unknown stale_state: this node has lost contact with the leader; last known condition: "
		c.want("shop", stale+"working")
		c.want("stock", stale+"down (a crashed at startup with status 2)")
	})
}

func TestFailuresOutliveTheNodeThatHasTheReports(t *testing.T) {
	withCluster(t, func(c *cluster) {
		c.register("shop", "a")
		c.register("stock", "a")
		c.report(calls("web", "shop", 100, 50))
		time.Sleep(interval)
		c.leader.Handle("traffic-calls", func(context.Context, []byte) ([]byte, error) {
			return nil, errors.New("busy")
		})
		c.want("shop", "degraded calls_failing: 50% of calls failing")
		c.want("stock", "unknown missing_reports: call reports are missing, because n1 did not respond")

		// The first report to another node does not replace what was counted.
		c.reportTo(c.follower, calls("web", "shop", 1, 1))
		c.want("shop", "degraded calls_failing: 50% of calls failing (status 5xx)")
	})
}

func TestDroppedReportsHideNoFailure(t *testing.T) {
	withCluster(t, func(c *cluster) {
		c.register("shop", "a")
		c.register("stock", "a")
		flood := func(last api.CallReport) {
			for batch := range 20 {
				var reports []api.CallReport
				for n := range 999 {
					reports = append(reports, calls(fmt.Sprint(strings.Repeat("x", 100), batch, "-", n), "stock", 1, 0))
				}
				c.report(append(reports, last)...)
			}
		}
		flood(calls("web", "stock", 1, 0))
		c.want("stock", "unknown missing_reports: call reports are missing, because a node had no room for them")

		time.Sleep(time.Minute + interval)
		flood(calls("web", "shop", 10, 10))
		time.Sleep(interval)
		c.want("stock", "working")
		if s := c.list(condition.Query{Service: "shop"}).Services[0]; s.Condition != api.ConditionDown {
			t.Errorf("got %+v, want down", s)
		}
	})
}

func TestBriefListOmitsOnlyPlainServices(t *testing.T) {
	withCluster(t, func(c *cluster) {
		for _, service := range []string{"stock", "shop", "web"} {
			c.register(service, "a")
			c.register(service, "b")
		}
		c.maintain("web", "a")
		c.setHealth("shop", "a", registry.Unhealthy)
		list := c.list(condition.Query{OmitPlain: true})
		if len(list.Services) != 2 || list.Services[0].Service != "shop" || list.Services[1].Service != "web" {
			t.Errorf("got %+v, want shop and web", list.Services)
		}
		if list.Counts[api.ConditionWorking] != 2 || list.Counts[api.ConditionDegraded] != 1 {
			t.Errorf("got the counts %v, want two working services and a degraded one", list.Counts)
		}
	})
}

func TestRestoredLeasesAreUnknownUntilTheyCouldHaveExpired(t *testing.T) {
	withCluster(t, func(c *cluster) {
		c.register("shop", "a", withLease)
		c.register("static", "a")
		backup, err := c.leader.Machine.Backup()
		c.must(nil, err)
		var saved bytes.Buffer
		c.must(backup.WriteTo(&saved))
		c.end("shop", "a", killed)
		c.end("static", "a", nil)

		server, err := musterhttp.New(musterhttp.Config{Node: c.leader.Node})
		c.must(nil, err)
		response := httptest.NewRecorder()
		request := httptest.NewRequestWithContext(c.Context(), http.MethodPut, "http://[::1]"+api.PathSnapshot, &saved)
		server.Handler().ServeHTTP(response, request)
		if response.Code != http.StatusOK {
			t.Fatalf("restore: %s", response.Body)
		}
		c.want("static", "working")
		for range 90 {
			if s := c.list(condition.Query{Service: "shop"}).Services[0]; s.Condition == api.ConditionWorking {
				t.Fatalf("got %+v, but its process is dead", s)
			}
			time.Sleep(time.Second)
		}
		c.want("shop", "down unhealthy: a is not sending heartbeats at 127.0.0.1")
	})
}

// restarted is a node that was not running when its cluster was formed.
type restarted struct{ node.Peers }

func (restarted) FormedCluster() bool { return false }

func TestServicesAreUnknownUntilRestartedNodesCanHaveReports(t *testing.T) {
	withCluster(t, func(c *cluster) {
		c.register("shop", "a")
		asRestarted := func(config *node.Config) { config.Peers = restarted{config.Peers} }
		c.follower = c.log.Join("n3", "", asRestarted)
		c.want("shop", "unknown missing_reports: call reports are missing, because all nodes have just restarted")
		time.Sleep(interval)
		c.follower = c.log.Join("n4", "", asRestarted)
		c.want("shop", "working")
	})
}
