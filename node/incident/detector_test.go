package incident_test

import (
	"fmt"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/history"
)

const began = "24% of calls started failing"

func TestIncidentBeginsAfter30SecondsAndEndsAfterAMinute(t *testing.T) {
	withCluster(t, func(c *cluster) {
		c.work(2 * time.Minute)
		c.fail(30 * time.Second)
		c.want()
		c.fail(interval)
		c.want(began)
		c.fail(145 * time.Second)
		c.work(55 * time.Second)
		c.want(began)
		c.work(interval)
		c.want(began, "24% of calls failed for 3 minutes (864 failures)")
	})
}

func TestCalmTimesMakeNoIncident(t *testing.T) {
	for name, calls := range map[string]func(*cluster){
		"a blip":        func(c *cluster) { c.repeat(10*time.Second, reportOf(service, 100, 100)) },
		"less than 1%":  func(c *cluster) { c.repeat(5*time.Minute, reportOf(service, 1000, 9)) },
		"invented name": func(c *cluster) { c.repeat(2*time.Minute, reportOf("invented", 100, 100)) },
		"a blip and then no calls": func(c *cluster) {
			c.fail(10 * time.Second)
			time.Sleep(10 * time.Minute)
		},
		"stray failures of a quiet service": func(c *cluster) {
			for range 4 {
				c.repeat(interval, reportOf(service, 1, 1))
				c.repeat(30*time.Second, reportOf(service, 1, 0))
			}
		},
		"single reports above 1%": func(c *cluster) {
			for range 20 {
				c.work(25 * time.Second)
				c.repeat(interval, reportOf(service, 100, 2))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, func(c *cluster) {
				calls(c)
				c.work(2 * time.Minute)
				c.want()
			})
		})
	}
}

func TestLowShareIsCountedFromItsFirstFailure(t *testing.T) {
	withCluster(t, func(c *cluster) {
		c.work(time.Minute)
		c.repeat(95*time.Second, reportOf(service, 100, 2))
		c.work(time.Minute)
		c.want("2% of calls started failing", "2% of calls failed for 90 seconds (38 failures)")
	})
}

func TestTotalOutageBetweenTwoReportsHasFailedAllCalls(t *testing.T) {
	withCluster(t, func(c *cluster) {
		c.repeat(interval, reportOf(service, 100, 30))
		c.repeat(40*time.Second, reportOf(service, 100, 100))
		c.repeat(interval, reportOf(service, 100, 20))
		c.work(time.Minute)
		c.want("100% of calls started failing", "100% of calls failed for 45 seconds (850 failures)")
	})
}

func TestSilenceIsNoRecovery(t *testing.T) {
	withCluster(t, func(c *cluster) {
		for range 10 {
			c.repeat(interval, reportOf(service, 1, 1))
			time.Sleep(2*time.Minute - interval)
		}
		c.want("100% of calls started failing")
		time.Sleep(5 * time.Minute)
		c.want("100% of calls started failing",
			"100% of calls failed for 18 minutes (10 failures); no calls were reported after that")
	})
}

func TestRareReportsOfALargeRegistryMakeOneIncident(t *testing.T) {
	withCluster(t, func(c *cluster) {
		for n := range 1200 {
			c.register("large", fmt.Sprint(n), "1")
		}
		for range 5 { // The report of the failing caller is a little late.
			c.repeat(interval, reportOf(service, 1200, 1200))
			c.work(time.Minute)
		}
		c.want("67% of calls started failing")
	})
}

// The model is the rule itself: a minute without failures separates two outages, and those of 30 s are incidents.
func TestFlappingAndElectionsMakeOneIncidentWithAllFailedCalls(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		rapid.SyncTest(t, func(t *rapid.T) {
			c := newCluster(t)
			run := func(calls func(time.Duration), fewest, most int) int {
				reports := rapid.IntRange(fewest, most).Draw(t, "reports")
				for range reports {
					if rapid.IntRange(0, 5).Draw(t, "election") == 5 {
						c.elect()
					}
					calls(interval)
				}
				return reports
			}

			var want, got []string
			for range rapid.IntRange(1, 3).Draw(t, "outages") {
				failing := run(c.fail, 1, 10)
				well := 0
				for range rapid.IntRange(0, 3).Draw(t, "flaps") {
					well += run(c.work, 1, 11)
					failing += run(c.fail, 1, 10)
				}
				run(c.work, 12, 15)
				if duration := time.Duration(failing+well-1) * interval; duration >= 30*time.Second {
					want = append(want, "open", fmt.Sprint(duration, 100*(failing+well), 24*failing, false))
				}
			}
			for _, record := range c.records() {
				if i := record.Incident; i.Ended {
					got = append(got, fmt.Sprint(time.Duration(i.End-i.Begin), i.Calls, i.FailedCalls, i.Incomplete))
				} else {
					got = append(got, "open")
				}
			}
			if fmt.Sprint(got) != fmt.Sprint(want) {
				t.Fatalf("got %q, want %q", got, want)
			}
		})
	})
}

func TestRestartedLeaderContinuesAndSaysAtLeast(t *testing.T) {
	withCluster(t, func(c *cluster) {
		c.fail(2 * time.Minute)
		c.standby = c.log.Join("n3", "")
		c.elect()
		time.Sleep(time.Second)
		c.fail(time.Minute)
		c.work(time.Minute)
		c.want(began, "24% of calls failed for at least 3 minutes (at least 432 failures)")
	})
}

func TestIncidentOfALeaderWithALaterClockEnds(t *testing.T) {
	withCluster(t, func(c *cluster) {
		begin := time.Now().Add(2 * time.Hour)
		open := history.Incident{Service: service, Calls: 100, FailedCalls: 24}
		open.Begin = begin.UnixNano()
		open.End = begin.Add(30 * time.Second).UnixNano()
		c.propose(fsm.RecordIncidents{Incidents: []history.Incident{open, open}})
		c.fail(2 * interval)
		c.work(time.Minute)
		c.want(began, "24% of calls failed for at least 30 seconds (at least 48 failures)")
	})
}

func TestOutageWithoutALeaderIsRecordedLater(t *testing.T) {
	withCluster(t, func(c *cluster) {
		c.log.SetLeader(nil)
		c.fail(2 * time.Minute)
		c.work(10 * time.Minute)
		c.elect()
		c.work(time.Minute)
		c.want(began, "24% of calls failed for 2 minutes (576 failures)")
	})
}

func TestServiceWithoutInstancesHasAnIncident(t *testing.T) {
	withCluster(t, func(c *cluster) {
		c.write(operation.Deregister{Service: service, ID: "p1", Exit: &registry.Exit{Status: 1}})
		report := reportOf(service, 100, 100)
		report.Tries = []api.TryReport{
			{Result: api.ResultNoInstance, Count: 99}, {Version: "1", Result: api.ResultRefused, Count: 1},
		}
		c.repeat(time.Minute, report)
		c.want("100% of calls started failing, mostly because no instance was available")
	})
}

func TestCauses(t *testing.T) {
	works := api.TryReport{Version: "1", Result: api.ResultSuccess, Count: 76}
	fails := func(version string, result api.Result, count uint64) api.TryReport {
		return api.TryReport{Version: version, Result: result, Count: count}
	}
	for want, test := range map[string]struct {
		tries     []api.TryReport
		instances []string // that share the failures
	}{
		"with status 5xx on p3 and p4 of version 2": {
			[]api.TryReport{works, fails("2", api.ResultServerError, 20), fails("2", api.ResultBroken, 4)},
			[]string{"p3", "p4"},
		},
		"with timeouts on p2": {[]api.TryReport{works, fails("1", api.ResultTimeout, 24)}, []string{"p2"}},
		"with status 429": {
			[]api.TryReport{works, fails("1", api.ResultOverloaded, 12), fails("2", api.ResultOverloaded, 12)},
			[]string{"p1", "p2", "p3", "p4"},
		},
		// Open breakers are not the cause.
		"with status 5xx": {
			[]api.TryReport{works, fails("1", api.ResultServerError, 2), fails("", api.ResultNoInstance, 22)}, nil,
		},
		// Names that only the report has are left out.
		"because connections were dropped": {
			[]api.TryReport{works, fails("shop", api.ResultBroken, 24)}, []string{"shop"},
		},
	} {
		withCluster(t, func(c *cluster) {
			c.register(service, "p2", "1")
			c.register(service, "p3", "2")
			c.register(service, "p4", "2")
			report := reportOf(service, 100, 24)
			report.Tries = test.tries
			for _, id := range test.instances {
				failures := api.InstanceFailures{ID: id, Cause: "shop", FailedTries: uint64(24 / len(test.instances))}
				failures.SuccessesElsewhere = works.Count
				failures.SuccessesAtOtherVersions = works.Count
				report.Instances = append(report.Instances, failures)
			}
			c.repeat(time.Minute, report)
			c.want(began + ", mostly " + want)
		})
	}
}

func TestForgedReportsDoNotFloodTheLog(t *testing.T) {
	withCluster(t, func(c *cluster) {
		var reports []api.CallReport
		for n := range 250 {
			name := fmt.Sprint("s", n)
			c.register(name, "1", "1")
			reports = append(reports, reportOf(name, 1e10, 1e10), reportOf("invented-"+name, 1e10, 1e10))
		}
		before := c.leader.Node.Applied()
		c.repeat(time.Minute, reports...)
		if entries, records := c.leader.Node.Applied()-before, len(c.records()); entries != 3 || records != 250 {
			c.t.Fatalf("got %d records in %d log entries, want 250 in 3", records, entries)
		}
	})
}

func TestIncidentEndsALongPoll(t *testing.T) {
	withCluster(t, func(c *cluster) {
		poll := node.Poll{After: c.leader.Node.Applied(), Timeout: 5 * time.Minute, Transitions: new(history.Query)}
		ended := make(chan error, 1)
		go func() {
			_, err := c.standby.Node.Wait(c.t.Context(), node.Caller{}, node.Consistency{}, poll)
			ended <- err
		}()
		c.fail(35 * time.Second)
		if len(ended) == 0 || <-ended != nil {
			c.t.Fatalf("the poll has not returned the incident")
		}
	})
}
