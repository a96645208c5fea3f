package http

import (
	"context"
	"fmt"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
)

// readPaths are the paths of all reads. Each of them succeeds if payments-1 is registered.
var readPaths = []string{"/v1/services", "/v1/services/payments", instance1}

func newReadFixture(t *testing.T) *fixture {
	f := newFixture(t)
	f.register("payments", "payments-1")
	return f
}

func TestMaxStale(t *testing.T) {
	f := newReadFixture(t)
	f.node.age = 1500*time.Millisecond + 700*time.Microsecond
	for _, path := range readPaths {
		f.get(path).wantStatus(200).wantHeader(api.HeaderAge, "1500")
	}
	f.node.age = 2 * time.Second
	for _, path := range readPaths {
		f.get(path + "?max_stale=2s").wantStatus(200)
		r := f.get(path + "?max_stale=1999ms")
		r.wantProblem(api.CodeTooStale, "2s", "1.999s")
		r.wantHeader(api.HeaderAge, "2000")
	}
	f.get(instance1 + "?max_stale=0s").wantProblem(api.CodeTooStale)
	f.node.age = 0
	f.get(instance1 + "?max_stale=0s").wantStatus(200)
}

func TestReadsFailUntilNodeHasCaughtUp(t *testing.T) {
	f := newReadFixture(t)
	f.node.catchingUp, f.node.age = true, time.Hour
	for _, path := range readPaths {
		for _, query := range []string{"", "?min_index=1", "?min_index=99&wait=10m", "?max_stale=1h"} {
			f.get(path + query).wantProblem(api.CodeNotReady)
		}
	}
	for _, path := range []string{"/v1/cluster", "/v1/cluster/self", "/healthz", "/metrics"} {
		f.get(path).wantStatus(200)
	}
	f.get("/readyz").wantProblem(api.CodeNotReady, "catching up")
	f.call("PUT", instance1, minimalInstance).wantStatus(200)
	// A linearizable read does not depend on what the node has known before.
	r := f.get(instance1 + "?consistency=linearizable&max_stale=1m").wantStatus(200)
	if got := r.Header().Get(api.HeaderAge); len(got) > 4 {
		t.Errorf("the age of a linearizable read is %s ms; want less than 10 s", got)
	}
}

func TestReadsFailIfStateIsCorrupted(t *testing.T) {
	corrupted := fmt.Errorf("%w: the state is being replaced", fault.ErrNotReady)
	f := newReadFixture(t)
	f.node.Machine.Stop(corrupted)
	for _, path := range readPaths {
		for _, query := range []string{
			"", "?consistency=linearizable", "?min_index=1", "?min_index=99&wait=10m", "?max_stale=1h",
		} {
			f.get(path+query).wantProblem(api.CodeNotReady, "being replaced")
		}
	}
	synctest.Test(t, func(t *testing.T) {
		f := newReadFixture(t)
		time.AfterFunc(time.Second, func() {
			f.node.Machine.Stop(corrupted)
			f.node.replaceState(9)
		})
		f.get(instance1+"?min_index=9").wantProblem(api.CodeNotReady, "being replaced")
	})
}

func TestLinearizableReadWaitsForReadIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newReadFixture(t)
		f.node.readIndex = 6
		time.AfterFunc(time.Second, func() { f.node.advance(6) })
		r := f.get(instance1 + "?consistency=linearizable").wantStatus(200)
		r.wantHeader(api.HeaderIndex, "6")
		r.wantHeader(api.HeaderAge, "7") // The node knows a lower age than the time since the read index.

		f.node.readIndex = 8
		start := time.Now()
		f.get("/v1/services?consistency=linearizable").wantProblem(api.CodeTimeout, "8", "6")
		wantDuration(t, start, queryTimeout)
	})
}

func TestLinearizableReadNeedsLeader(t *testing.T) {
	f := newReadFixture(t)
	f.node.clusterErr = fault.ErrNoLeader
	for _, path := range readPaths {
		f.get(path + "?consistency=linearizable").wantProblem(api.CodeNoLeader)
		f.get(path).wantStatus(200)
	}
}

func TestMinIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		time.AfterFunc(3*time.Second, func() { f.register("payments", "payments-1") })
		start := time.Now()
		f.get(instance1+"?min_index=1").wantStatus(200).wantHeader(api.HeaderIndex, "1")
		wantDuration(t, start, 3*time.Second)

		for query, timeout := range map[string]time.Duration{
			"min_index=9":                   5 * time.Second,
			"min_index=9&wait=0s":           0,
			"min_index=9&wait=250ms":        250 * time.Millisecond,
			"min_index=9&wait=9m":           9 * time.Minute,
			"min_index=9&wait=24h":          10 * time.Minute,
			"min_index=9&cluster=01CLUSTER": 5 * time.Second,
		} {
			start := time.Now()
			f.get("/v1/services?"+query).wantProblem(api.CodeIndexNotReached, "at index 1 ", "index 9")
			wantDuration(t, start, timeout)
		}
	})
}

func TestIndexOfAnotherClusterIsRefused(t *testing.T) {
	f := newReadFixture(t)
	for _, path := range readPaths {
		f.get(path + "?min_index=1&cluster=01CLUSTER").wantStatus(200)
		f.get(path+"?min_index=1&cluster=01OTHER").wantProblem(api.CodeConflict, "01OTHER", "01CLUSTER")
	}
	// A node that has not joined a cluster yet can't tell.
	f.node.clusterID, f.node.catchingUp = "", true
	r := f.get("/v1/services?min_index=1&cluster=01OTHER")
	r.wantProblem(api.CodeNotReady)
	if cluster, ok := r.Header()[api.HeaderCluster]; ok {
		t.Errorf("the response has the cluster %q; want no such header", cluster)
	}
}

func TestWaitEndsWhenClientDisconnects(t *testing.T) {
	for _, query := range []string{"min_index=9&wait=10m", "index=1"} {
		synctest.Test(t, func(t *testing.T) {
			f := newReadFixture(t)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			start := time.Now()
			f.serve(httptest.NewRequestWithContext(ctx, "GET", "/v1/services/payments?"+query, nil))
			wantDuration(t, start, time.Second)
		})
	}
}

// pollTest is a long poll at a node with payments-1 at index 1 and orders-1 at index 2.
type pollTest struct {
	before func(f *fixture)
	after  func(f *fixture) // runs 7 seconds after the request
	target string
	// the response comes after this time and a jitter of up to a sixteenth, or 7 seconds if after is set
	wait time.Duration
	code api.Code // "" means success
}

func (p pollTest) run(t *testing.T) result {
	t.Helper()
	var r result
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.register("payments", "payments-1")
		f.register("orders", "orders-1")
		if p.before != nil {
			p.before(f)
		}
		least, most := p.wait, p.wait+p.wait/16
		if p.after != nil {
			least, most = 7*time.Second, 7*time.Second
			time.AfterFunc(least, func() { p.after(f) })
		}
		start := time.Now()
		r = f.get(p.target)
		if took := time.Since(start); took < least || took > most {
			t.Errorf("%s took %s, want %s to %s", p.target, took, least, most)
		}
		if p.code == "" {
			r.wantStatus(200)
		} else {
			r.wantProblem(p.code)
		}
	})
	r.t = t
	return r
}

func registerSecond(f *fixture)  { f.register("payments", "payments-2") }
func deregisterFirst(f *fixture) { f.deregister("payments", "payments-1") }
func loseLeader(f *fixture)      { f.node.clusterErr = fault.ErrNoLeader }

func TestLongPollReturnsWhenServiceChanges(t *testing.T) {
	r := pollTest{after: registerSecond, target: "/v1/services/payments?index=1"}.run(t)
	if got := decode[api.DiscoverResponse](r); got.Index != 3 || len(got.Instances) != 2 {
		t.Errorf("got %+v; want index 3 and 2 instances", got)
	}
	r = pollTest{after: registerSecond, target: "/v1/services?index=2&wait=10m"}.run(t)
	if got := decode[api.ServiceList](r); got.Index != 3 || got.Services[1].Instances != 2 {
		t.Errorf("got %+v; want index 3 and 2 instances", got)
	}
	pollTest{target: "/v1/services/payments?index=0"}.run(t)
	pollTest{target: "/v1/services?index=1"}.run(t)
}

func TestLongPollTimesOutWithCurrentState(t *testing.T) {
	for query, wait := range map[string]time.Duration{
		"index=1": 30 * time.Second, "index=1&wait=2s": 2 * time.Second, "index=1&wait=0s": 0,
		"index=1&wait=24h": 10 * time.Minute, "index=1&min_index=2&wait=4s": 4 * time.Second,
	} {
		r := pollTest{target: "/v1/services/payments?" + query, wait: wait}.run(t)
		r.wantHeader(api.HeaderIndex, "2")
		if got := decode[api.DiscoverResponse](r); got.Index != 1 || len(got.Instances) != 1 {
			t.Errorf("%s: got %+v; want index 1 and 1 instance", query, got)
		}
	}
	pollTest{target: "/v1/services?index=2&wait=2s", wait: 2 * time.Second}.run(t)
}

func TestLongPollsHaveJitter(t *testing.T) {
	timeouts := map[time.Duration]bool{}
	synctest.Test(t, func(t *testing.T) {
		f := newReadFixture(t)
		for range 20 {
			start := time.Now()
			f.get("/v1/services/payments?index=1").wantStatus(200)
			timeouts[time.Since(start).Round(10*time.Millisecond)] = true
		}
	})
	if len(timeouts) < 10 {
		t.Errorf("20 long polls have %d different timeouts; want at least 10", len(timeouts))
	}
}

func TestLongPollOfMissingService(t *testing.T) {
	const timeout = 30 * time.Second
	forgetHistory := func(f *fixture) { f.node.replaceState(9) }
	for name, p := range map[string]pollTest{
		"deregistered during the poll": {nil, deregisterFirst, "payments?index=1", 0, api.CodeServiceNotFound},
		"deregistered after the index": {deregisterFirst, nil, "payments?index=2", 0, api.CodeServiceNotFound},
		"deregistered at the index":    {deregisterFirst, nil, "payments?index=3", timeout, api.CodeServiceNotFound},
		"registered again":             {deregisterFirst, registerSecond, "payments?index=3", 0, ""},
		"never registered":             {nil, nil, "missing?index=1", timeout, api.CodeServiceNotFound},
		"registered during the poll": {
			nil, func(f *fixture) { f.register("missing", "m1") }, "missing?index=1", 0, "",
		},
		"index before the history": {forgetHistory, nil, "payments?index=8", 0, api.CodeServiceNotFound},
		"index in the history":     {forgetHistory, nil, "payments?index=9", timeout, api.CodeServiceNotFound},
	} {
		t.Run(name, func(t *testing.T) {
			p.target = "/v1/services/" + p.target
			p.run(t)
		})
	}
}

func TestLongPollWithIndexAheadOfNode(t *testing.T) {
	const timeout = 30 * time.Second
	behind := func(f *fixture) { f.node.readIndex = 3 }
	catchUpSoon := func(f *fixture) {
		behind(f)
		time.AfterFunc(5*time.Second, func() { f.register("orders", "orders-2") })
	}
	for _, path := range []string{"/v1/services/payments?", "/v1/services?"} {
		for name, p := range map[string]pollTest{
			"beyond the log":            {nil, nil, "index=999", 0, ""},
			"maximum, beyond the log":   {nil, nil, "index=18446744073709551615", 0, ""},
			"not applied in time":       {behind, nil, "index=3", timeout, ""},
			"applied, then changed":     {catchUpSoon, registerSecond, "index=3", 0, ""},
			"unknown without a leader":  {loseLeader, nil, "index=999", timeout, ""},
			"maximum, without a leader": {loseLeader, nil, "index=18446744073709551615", timeout, ""},
		} {
			t.Run(path+name, func(t *testing.T) {
				p.target = path + p.target
				p.run(t)
			})
		}
	}
}

func TestLongPollChecksConsistencyBeforeAndAfterWait(t *testing.T) {
	catchUp := func(f *fixture) { f.node.catchingUp = true }
	age := func(f *fixture) {
		f.node.set(func() { f.node.age = 9 * time.Second })
		registerSecond(f)
	}
	for _, p := range []pollTest{
		{nil, age, "index=1&max_stale=2s", 0, api.CodeTooStale},
		{nil, nil, "index=1&max_stale=1ms", 0, api.CodeTooStale},
		{nil, nil, "index=1&min_index=9&wait=2s", 2 * time.Second, api.CodeIndexNotReached},
		{loseLeader, nil, "index=1&consistency=linearizable", 0, api.CodeNoLeader},
		{catchUp, nil, "index=1", 0, api.CodeNotReady},
		{catchUp, nil, "index=0&consistency=linearizable", 0, ""},
	} {
		t.Run(p.target, func(t *testing.T) {
			p.target = "/v1/services/payments?" + p.target
			p.run(t)
		})
	}
}

func TestLongPollEndsWhenServerStops(t *testing.T) {
	testNetwork(t, func(t *testing.T, n *network) {
		n.register("payments", "payments-1")
		results := make(chan result, 2)
		go func() { results <- n.send("GET", "/v1/services/payments?index=1", "") }()
		go func() { results <- n.send("GET", "/v1/services?index=1", "") }()
		synctest.Wait()
		start := time.Now()
		go func() { _ = n.server.Shutdown(t.Context()) }()
		for range 2 {
			(<-results).wantProblem(api.CodeNotReady, "shutting down")
		}
		wantDuration(t, start, 0)
	})
}

// Other nodes receive new writes. The errors of this node say why it does not receive them.
func TestNodeThatMissesWritesSaysWhy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newReadFixture(t)
		f.node.cutOff = fmt.Errorf("%w: this node can't reach the leader n2", fault.ErrNotReady)
		f.node.age, f.node.readIndex = time.Minute, 1
		start := time.Now()
		f.get(instance1).wantStatus(200)
		f.get(instance1 + "?consistency=linearizable").wantStatus(200) // Nothing was written since.
		f.get(instance1+"?max_stale=5s").wantProblem(api.CodeTooStale, "the leader n2")
		f.node.readIndex = 2
		f.get(instance1+"?consistency=linearizable").wantProblem(api.CodeNotReady, "the leader n2")
		f.get("/v1/watch?service=payments").wantProblem(api.CodeNotReady, "the leader n2")
		wantDuration(t, start, leaderContactWait)
		f.get(instance1+"?min_index=2").wantProblem(api.CodeIndexNotReached, "the leader n2")
		wantDuration(t, start, leaderContactWait+defaultWait)

		// A node that was paused looks the same until the first message of the new leader.
		time.AfterFunc(leaderContactWait/2, func() { f.node.advance(2) })
		f.get(instance1 + "?consistency=linearizable").wantStatus(200)
	})
}
