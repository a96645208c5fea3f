package client

import (
	"encoding/json"
	"io"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/lb/traffic"
	"github.com/musterhq/muster/registry"
)

func TestCallsAreReportedSoonAndThenAsTheNodeAsks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "c1")
		n := startNode(t, cluster)
		reports := make(chan api.CallReport, 100)
		var noInterval atomic.Bool // The response names no interval.
		n.intercept(func(w http.ResponseWriter, r *http.Request) bool {
			var body api.HeartbeatRequest
			if r.URL.Path == api.PathHeartbeats && json.Unmarshal(peekBody(r), &body) == nil {
				reports <- body.Calls[0]
				if noInterval.Load() {
					_, _ = io.WriteString(w, `{"renewed": 0}`)
					return true
				}
			}
			return false
		})
		c := newClient(t, nil, n)
		want := func(service string, periods ...int) {
			for _, seconds := range periods {
				c.RecordCall(service, time.Millisecond, true)
				r := <-reports
				if r.From != applicationName() || r.To != service || r.Failed != 1 ||
					int(time.Duration(r.Period).Seconds()) != seconds {
					t.Errorf("got %+v, want one call to %s in %d s", r, service, seconds)
				}
			}
		}
		want("payments", 3, 5, 5)
		synctest.Wait()
		noInterval.Store(true)
		want("payments", 5, 10, 20, 40, 60, 60)
		want("ledger", 3, 6, 12, 24)

		synctest.Wait()
		noInterval.Store(false)
		cluster.log.SetLeader(n.member)
		_, _ = c.DiscoverWith(t.Context(), "ledger", Linearizable()) // The response names the new leader.
		want("ledger", 6)
	})
}

func TestLostReportsDoNotDelayTheNextOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startNode(t, newCluster(t, "c1"))
		var reports atomic.Int64
		n.intercept(func(_ http.ResponseWriter, r *http.Request) bool {
			if r.URL.Path == api.PathHeartbeats && reports.Add(1) > 1 {
				panic(http.ErrAbortHandler)
			}
			return false
		})
		c := newClient(t, nil, n)
		for range 60 {
			c.RecordCall("payments", time.Millisecond, true)
			time.Sleep(time.Second)
		}
		if got := reports.Load(); got != 12 {
			t.Errorf("got %d reports in a minute, want one every 5 s", got)
		}
	})
}

func TestRolloutIsReportedEveryFiveSecondsInALargeRegistry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startNode(t, newCluster(t, "c1"))
		reports := map[string]*atomic.Int64{"payments": {}, "ledger": {}}
		n.intercept(func(w http.ResponseWriter, r *http.Request) bool {
			var body api.HeartbeatRequest
			if r.URL.Path != api.PathHeartbeats || json.Unmarshal(peekBody(r), &body) != nil {
				return false
			}
			for _, report := range body.Calls {
				reports[report.To].Add(1)
			}
			_, _ = io.WriteString(w, `{"renewed": 0, "next_report": "1m"}`)
			return true
		})
		c := newClient(t, nil, n)
		callFor := func(seconds int, state registry.RolloutState) (payments, ledger int64) {
			try := traffic.NoInstance()
			try.Policy = &registry.Policy{Rollouts: registry.Rollouts{{State: state}}}
			for range seconds {
				traffic.CounterOf(c).AddTry("payments", try)
				c.RecordCall("payments", 0, true)
				c.RecordCall("ledger", 0, false)
				time.Sleep(time.Second + time.Microsecond)
			}
			return reports["payments"].Swap(0), reports["ledger"].Swap(0)
		}
		callFor(100, registry.RolloutPromoted) // The interval grows to a minute.
		if payments, ledger := callFor(60, registry.RolloutRunning); payments != 12 || ledger != 1 {
			t.Errorf("got %d and %d reports in a minute, want 12 and 1", payments, ledger)
		}
		if payments, _ := callFor(60, registry.RolloutPromoted); payments != 1 {
			t.Errorf("got %d reports in a minute after the rollout, want 1", payments)
		}
	})
}

func TestCallerIsTheFirstRegisteredService(t *testing.T) {
	for configured, want := range map[string]string{"": "web", "shop": "shop"} {
		synctest.Test(t, func(t *testing.T) {
			c := newClient(t, func(c *Config) { c.Caller = configured }, startNode(t, newCluster(t, "c1")))
			for _, service := range []string{"web", "admin"} {
				instance := registry.Instance{Service: service, Address: "127.0.0.1", Port: 80}
				if _, err := c.Register(t.Context(), instance, InBackground()); err != nil {
					t.Fatal(err)
				}
			}
			if got := c.caller(); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
}

// countTry counts a successful call to version 1 of payments.
func countTry(c *Client, policy *registry.Policy, isKeyed bool) {
	instance := instanceWithVersion("old", "1")
	try := traffic.Try{Result: api.ResultSuccess, Instance: &instance, Policy: policy, Keyed: isKeyed}
	traffic.CounterOf(c).AddTry("payments", try)
	c.RecordCall("payments", 0, false)
}

func TestUnkeyedTriesAreLeftOutForANodeThatRefusesThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startNode(t, newCluster(t, "c1"))
		unkeyed := make(chan uint64, 10)
		n.intercept(func(w http.ResponseWriter, r *http.Request) bool {
			var body api.HeartbeatRequest
			if r.URL.Path != api.PathHeartbeats || json.Unmarshal(peekBody(r), &body) != nil {
				return false
			}
			count := body.Calls[0].Tries[0].Unkeyed
			if unkeyed <- count; count > 0 {
				problem(w, api.CodeInvalidRequest)
			}
			return count > 0
		})
		c := newClient(t, nil, n)
		policy := &registry.Policy{ModifyIndex: 1, Rollouts: registry.Rollouts{{State: registry.RolloutRunning}}}
		for _, isKeyed := range []bool{false, true} {
			countTry(c, policy, isKeyed)
			time.Sleep(time.Minute)
		}
		if got := [3]uint64{<-unkeyed, <-unkeyed, <-unkeyed}; got != [3]uint64{1, 0, 0} || len(unkeyed) > 0 {
			t.Errorf("the reports had %d unkeyed tries, and %d more followed", got, len(unkeyed))
		}
	})
}

func TestCloseReportsTheLastCallsOfARollout(t *testing.T) {
	runHoldTest(t, func(h *holdTest) {
		h.register()
		job := newClient(h.T, nil, h.node)
		countTry(job, h.cluster.state().Policy("payments"), false)
		_ = job.Close()
		reader := newClient(h.T, nil, h.node)
		calls, err := apiclient.Do(h.Context(), reader.calls, apiclient.ListCalls("payments", time.Minute))
		if err != nil || len(calls.Body.Calls) != 1 {
			t.Errorf("got %+v and the error %v, want the call", calls.Body, err)
		}
	})
}
