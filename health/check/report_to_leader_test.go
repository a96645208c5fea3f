package check

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/registry"
)

func TestReportsArriveAfterAnElection(t *testing.T) {
	runCluster(t, 3, func(c *testCluster) {
		check := tcpCheck()
		check.Fall, check.Interval = 1, registry.Duration(8*time.Second)
		c.register(50, check)
		c.elect("")
		c.setFirst(30, refused)
		time.Sleep(12*time.Second + 500*time.Millisecond) // The second run can be up to half an interval late.
		c.elect("n2")
		time.Sleep(200 * time.Millisecond)
		c.expect(registry.Unhealthy, 30)
	})
}

func TestImpossibleCheckExplainsItsUnknownStatus(t *testing.T) {
	runCluster(t, 3, func(c *testCluster) {
		c.setResponse(func(string, string) probe.Result {
			return probe.Result{Outcome: probe.Error, Output: "forbidden"}
		})
		c.add("i0", tcpCheck())
		time.Sleep(time.Minute)
		if check := c.instance("i0").Checks[0]; check.Status != registry.Unknown || check.Output != "forbidden" ||
			c.logEntries() != 2 {
			t.Errorf("%s, %q, after %d log entries; want unknown, forbidden and 2", check.Status, check.Output,
				c.logEntries())
		}
	})
}

func TestForbiddenCheckIsNoLongerUnhealthy(t *testing.T) {
	runCluster(t, 3, func(c *testCluster) {
		c.add("i0", tcpCheck())
		c.setResponse(func(string, string) probe.Result { return probe.Result{Outcome: probe.Failed} })
		time.Sleep(time.Minute)
		if check := c.instance("i0").Checks[0]; check.Status != registry.Unhealthy {
			t.Fatalf("the check failed, but its status is %s", check.Status)
		}
		c.setResponse(func(string, string) probe.Result {
			return probe.Result{Outcome: probe.Forbidden, Output: "forbidden"}
		})
		time.Sleep(time.Minute)
		if check := c.instance("i0").Checks[0]; check.Status != registry.Unknown || check.Output != "forbidden" {
			t.Errorf("%s, %q; want unknown and forbidden", check.Status, check.Output)
		}
	})
}

func TestCheckThatMayNotReadTheBodyIsNoLongerHealthy(t *testing.T) {
	runCluster(t, 3, func(c *testCluster) {
		c.register(1, registry.Check{Type: registry.CheckHTTP, ExpectBody: "ok"})
		c.setFirst(1, probe.Result{Outcome: probe.Forbidden, Output: "forbidden"})
		time.Sleep(2 * checkInterval)
		c.expect(registry.Unknown, 1)
	})
}

func TestOutputFollowsTheCurrentReason(t *testing.T) {
	notFound := probe.Result{Outcome: probe.Failed, Output: "404 Not Found"}
	for name, results := range map[string][2]probe.Result{
		"failed":    {refused, notFound},
		"refused":   {notFound, refused},
		"preserved": {timedOut, {Outcome: probe.Timeout, Output: "no route to host"}},
		"passed":    {passed, {Outcome: probe.Passed, Output: "204 No Content"}},
		"unknown": {
			{Outcome: probe.Error, Output: "too many open files"}, {Outcome: probe.Forbidden, Output: "forbidden"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			runCluster(t, 3, func(c *testCluster) {
				if results[0].Outcome.Conclusive() {
					c.register(5, tcpCheck())
				}
				for _, result := range results {
					c.setFirst(5, result)
					c.add(instanceID(0), tcpCheck())
					time.Sleep(45 * time.Second)
					for i := range c.current().Service("payments").Instances() {
						if got := i.Checks[0].Output; !strings.HasPrefix(got, result.Output) {
							c.Errorf("the output of %s is %q, want %q", i.ID, got, result.Output)
						}
					}
				}
			})
		})
	}
}

func TestChangingOutputMakesFewLogEntries(t *testing.T) {
	runCluster(t, 1, func(c *testCluster) {
		c.setResponse(func(string, string) probe.Result {
			return probe.Result{Outcome: probe.Failed, Output: time.Now().String()}
		})
		c.add("a", registry.Check{Type: registry.CheckTCP, Interval: registry.Duration(time.Second)})
		time.Sleep(5 * time.Second)
		entries, index := c.logEntries(), c.instance("a").ModifyIndex
		time.Sleep(time.Minute)
		if n := c.logEntries() - entries; n != 3 || c.instance("a").ModifyIndex != index {
			c.Errorf("%d entries in a minute, modify_index %d after %d", n, c.instance("a").ModifyIndex, index)
		}
	})
}

func TestForbiddenCheckIsUnknownUntilItIsAllowed(t *testing.T) {
	forbidden := probe.Result{Outcome: probe.Forbidden, Output: "forbidden"}
	for name, own := range map[string]probe.Result{
		"on all nodes":                    forbidden,
		"on those that confirm a refusal": refused,
		"on those that confirm a timeout": timedOut,
	} {
		t.Run(name, func(t *testing.T) {
			runCluster(t, 3, func(c *testCluster) {
				c.register(1, tcpCheck())
				c.setFirst(1, probe.Result{Outcome: probe.Error, Output: "too many open files"})
				time.Sleep(time.Minute)
				c.expectNoTransitions()

				before := c.logEntries()
				c.setResponse(func(node, instance string) probe.Result {
					if c.nodes[node].checker.assignment.isOwn("payments", instance) {
						return own
					}
					return forbidden
				})
				time.Sleep(5 * time.Minute)
				check := c.instance(instanceID(0)).Checks[0]
				if check.Status != registry.Unknown || check.Output != forbidden.Output {
					c.Errorf("%s, %q; want unknown and forbidden", check.Status, check.Output)
				}
				if n := c.logEntries() - before; n != 1 {
					c.Errorf("%d log entries, want 1", n)
				}

				c.setFirst(0, passed)
				time.Sleep(2 * checkInterval)
				c.expect(registry.Healthy, 1)
			})
		})
	}
}

func TestStartingNodeRunsNoCheckBeforeItKnowsItsPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		peers := make(chan []string)
		c := NewChecker(Config{
			Cluster:      &testNode{id: "n1", testCluster: &testCluster{}},
			Peers:        func() []string { return <-peers },
			PeersChanged: nextStatus,
			Prober:       proberFunc(func(probe.Target) probe.Result { return passed }),
		})
		i := registry.Instance{Service: "web", ID: "w1", Checks: []registry.Check{tcpCheck()}}
		c.SetInstances(slices.Values([]*registry.Instance{new(i.Normalize())}))
		go c.Run(t.Context())
		synctest.Wait()
		if n := c.Outcomes(probe.Passed); n > 0 {
			t.Errorf("%d checks have run, want none", n)
		}
		close(peers)
	})
}
