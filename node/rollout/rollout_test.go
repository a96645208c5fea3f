package rollout

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client/apiclient"
	musterhttp "github.com/musterhq/muster/http"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/memnet"
	"github.com/musterhq/muster/node/memlog"
	"github.com/musterhq/muster/registry"
)

// fixture is a real node in virtual time. The service payments has one instance of each of the versions old and new.
type fixture struct {
	*testing.T
	client    *apiclient.Client
	interrupt context.CancelFunc

	down, losesResponse atomic.Bool
}

func newFixture(t *testing.T) *fixture {
	f, log, network := &fixture{T: t}, memlog.New("C1"), new(memnet.Network)
	node, err := musterhttp.New(musterhttp.Config{Node: log.Join("n1", "").Node})
	f.must(nil, err)
	server := network.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if f.down.Load() {
			panic(http.ErrAbortHandler)
		}
		if r.Method == http.MethodPut && f.losesResponse.Swap(false) {
			node.Handler().ServeHTTP(httptest.NewRecorder(), r)
			f.stopRegistry(time.Minute)
			panic(http.ErrAbortHandler)
		}
		node.Handler().ServeHTTP(w, r)
	}))
	f.client, err = apiclient.NewWith(apiclient.Options{
		Addresses: []string{server.URL}, Transport: &http.Transport{DialContext: network.DialContext},
	})
	f.must(nil, err)
	t.Cleanup(func() {
		f.client.Close()
		server.Close()
		log.Close()
	})
	f.register("old")
	f.register("new")
	return f
}

func (f *fixture) must(_ any, err error) {
	f.Helper()
	if err != nil {
		f.Error(err)
	}
}

func (f *fixture) register(version string) {
	i := registry.Instance{
		Service: "payments", ID: version, Address: "127.0.0.1", Port: 1,
		Metadata: map[string]string{"version": version},
	}
	f.must(apiclient.Do(f.Context(), f.client, apiclient.Register(i)))
}

func (f *fixture) deregister(version string) {
	f.must(apiclient.Do(f.Context(), f.client, apiclient.Deregister("payments", version, 0)))
}

func (f *fixture) stopRegistry(d time.Duration) {
	f.down.Store(true)
	time.AfterFunc(d, func() { f.down.Store(false) })
}

func (f *fixture) policy() registry.Policy {
	s, _ := ReadService(f.Context(), f.client, "payments")
	return s.Policy
}

func (f *fixture) setPolicy(split registry.Split, pinHeader string) {
	p := f.policy()
	p.Split, p.PinHeader = split, pinHeader
	f.must(apiclient.Do(f.Context(), f.client, apiclient.SetPolicy(p, 0)))
}

// keepReporting reports the same tries every 5 s, under the present policy unless they name another.
func (f *fixture) keepReporting(ctx context.Context, tries []api.TryReport) {
	for pause := time.Second; concurrent.Sleep(ctx, pause); pause = readInterval {
		report := api.CallReport{From: "shop", To: "payments", Period: registry.Duration(readInterval), Count: 1}
		index := f.policy().ModifyIndex
		for _, t := range tries {
			t.Policy = cmp.Or(t.Policy, index)
			report.Tries = append(report.Tries, t)
		}
		_, _ = apiclient.Do(ctx, f.client, apiclient.ReportCalls(report))
	}
}

func succeeded(version string, count uint64, latency time.Duration) api.TryReport {
	buckets := []api.LatencyBucket{{UpTo: registry.Duration(latency), Count: count}}
	return api.TryReport{Version: version, Result: api.ResultSuccess, Count: count, Latencies: buckets}
}

func failed(count uint64) api.TryReport {
	return api.TryReport{Version: "new", Result: api.ResultServerError, Count: count}
}

func TestRun(t *testing.T) {
	type reports = []api.TryReport
	type split = registry.Split
	const done, back = "old=0%", "new=0%"
	good := succeeded("new", 90, time.Millisecond)
	pinned, retried, earlier := failed(50), failed(50), failed(50)
	pinned.Pinned, retried.Retry, earlier.Policy = true, true, 1
	for name, test := range map[string]struct {
		before split
		setUp  func(*fixture)
		tries  reports        // of the new version; good ones by default
		event  func(*fixture) // after 22 s

		after, says string
		seconds     time.Duration
	}{
		"good": {
			after: done, seconds: 30,
			says: "step 2 of 2, 50%, 15s: new has 270 calls, 0 failed, p99 1ms; the rest has 2700",
		},
		"a tenth fails": {
			tries: reports{good, failed(10)}, after: back, seconds: 25,
			says: "50 of its last 500 calls have failed (10%)",
		},
		"few calls, and all fail": {tries: reports{failed(3)}, after: back, seconds: 15},
		"only 404": {
			tries: reports{{Version: "new", Result: api.ResultClientError, Count: 200}}, after: back, seconds: 15,
		},
		"slow": {
			tries: reports{succeeded("new", 90, 10*time.Millisecond)}, after: back, seconds: 30,
			says: "median latency is 10ms",
		},
		"slow by less than 5 ms":  {tries: reports{succeeded("new", 90, 4*time.Millisecond)}, after: done, seconds: 30},
		"tries that do not count": {tries: reports{good, pinned, retried, earlier}, after: done, seconds: 30},
		"no calls": {
			tries: reports{}, after: back, seconds: 420, says: "--max-wait of 7m: too few calls",
		},
		"longer than reports last": {
			tries: reports{succeeded("new", 3, time.Millisecond)}, before: split{"new": 50}, after: done, seconds: 350,
		},

		"continued":        {before: split{"new": 50}, after: done, seconds: 15},
		"beyond the steps": {before: split{"new": 70}, after: done, seconds: 15, says: "step 1 of 1, 70%"},
		"finished before":  {before: split{"old": 0}, after: done},
		"after a blue 100": {
			before: split{"old": 100, "gone": 0}, after: done, seconds: 30, says: `"gone" has no instances`,
		},
		"nothing has a share": {before: split{"old": 0, "new": 0}, after: "new=0% old=0%", says: "nothing to compare"},
		"another canary": {
			before: split{"x": 1}, setUp: func(f *fixture) { f.register("x") }, after: "x=1%", says: "first finish",
		},
		"an earlier rollback": {
			before: split{"x": 0}, setUp: func(f *fixture) { f.register("x") }, tries: reports{failed(9)},
			after: "new=0% x=0%", seconds: 15,
		},
		"too few instances": {
			setUp: func(f *fixture) { f.register("a"); f.register("b"); f.register("c") },
			after: "a=0% b=0% c=0% old=0%", seconds: 30, says: "2.5 times the average load",
		},

		"the version dies": {
			event: func(f *fixture) { f.deregister("new") }, after: back, seconds: 50,
			says: "no healthy instance for 30s",
		},
		"interrupted": {event: func(f *fixture) { f.interrupt() }, after: back, seconds: 22},
		"another split": {
			event: func(f *fixture) { f.setPolicy(split{"new": 1}, "Pin") }, after: "new=1%", seconds: 25,
			says: "somebody else",
		},
		"another field": {
			event: func(f *fixture) { f.setPolicy(split{"new": 50}, "Pin") }, after: done, seconds: 35,
		},
		"the registry is down": {
			event: func(f *fixture) { f.stopRegistry(8 * time.Minute) }, after: done, seconds: -1,
			says: "waiting for the registry",
		},
		"a response is lost": {setUp: func(f *fixture) { f.losesResponse.Store(true) }, after: done, seconds: -1},
		"a rollback that fails": {
			event: func(f *fixture) { f.stopRegistry(time.Hour); f.interrupt() }, after: "new=50%", seconds: 57,
			says: "'muster split payments new=0'",
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t)
				f.setPolicy(test.before, "Kept")
				if test.setUp != nil {
					test.setUp(f)
				}
				if test.tries == nil {
					test.tries = reports{good}
				}
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				if f.interrupt = cancel; test.event != nil {
					time.AfterFunc(22*time.Second, func() { test.event(f) })
				}
				go f.keepReporting(ctx, append(test.tries, succeeded("old", 900, time.Millisecond)))
				var output testutil.LogBuffer
				config := DefaultConfig()
				config.Service, config.Version, config.Print = "payments", "new", func(line string) {
					fmt.Fprintln(&output, line)
				}
				config.Steps, config.StepTime, config.MaxWait = []float64{10, 50}, 10*time.Second, 7*time.Minute

				start := time.Now()
				err := Run(ctx, f.client, config)
				took := time.Since(start)
				fmt.Fprintln(&output, err)
				f.down.Store(false)
				p := f.policy()
				if p.Split.String() != test.after || p.PinHeader == "" ||
					(err == nil) != (p.Split.Share("old") == 0 && p.Split.Share("new") > 0) ||
					(test.seconds >= 0 && took != test.seconds*time.Second) ||
					!strings.Contains(output.String(), test.says) {
					t.Errorf("got %+v after %s, want %s after %d s, and %q in:\n%s", p, took, test.after, test.seconds,
						test.says, &output)
				}
			})
		})
	}
}

// Open circuit breakers leave the version only single tries, which hardly change its total.
func TestVersionThatBreaksLateInAStepGoesBack(t *testing.T) {
	c, rest := comparison{minCalls: 200}, tries{count: 10_000}
	c.add(groups{tries{count: 10_000, failed: 5}, rest})
	for range brokenReadings {
		if c.add(groups{rest: rest}); c.reasonToWait() == "" || c.reasonToGoBack() != "" {
			t.Fatal("the step does not wait")
		}
		c.add(groups{tries{count: 1, failed: 1}, rest})
	}
	if c.reasonToGoBack() == "" {
		t.Error("the version does not go back")
	}
}

func TestNoTryCountsTwiceIfNodesComeAndGo(t *testing.T) {
	var total groups
	seen := counters{}
	for _, reading := range [][]api.TryCounter{
		{{ID: "a", Count: 5}}, {{ID: "b", Count: 1}}, {{ID: "a", Count: 7}, {ID: "b", Count: 3}}, nil,
	} {
		total.add(seen.newTries("", reading))
	}
	if total.version.count != 10 {
		t.Errorf("got %g tries, want 10", total.version.count)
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
