package calls

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// readerTest is a cluster in which a reader on the local node reaches the remote node through RPC.
type readerTest struct {
	unresponsiveCluster
	t             *testing.T
	local, remote *Monitor
	reader        *Reader

	handlers      map[string]func(context.Context, []byte) ([]byte, error)
	unreachable   bool // the remote node does not respond
	isDown        bool // the cluster knows that
	responseBytes int
}

func withReader(t *testing.T, test func(*readerTest)) {
	synctest.Test(t, func(t *testing.T) {
		c := &readerTest{t: t, handlers: map[string]func(context.Context, []byte) ([]byte, error){}}
		c.local = NewMonitor(c)
		c.reader = c.local.NewReader()
		c.restartRemote()
		test(c)
	})
}

func (c *readerTest) restartRemote() {
	c.remote = NewMonitor(singleNode{})
	c.remote.HandleCalls(c)
}

func (c *readerTest) Handle(name string, handler func(context.Context, []byte) ([]byte, error)) {
	c.handlers[name] = handler
}

func (c *readerTest) IsUnreachable(string) bool { return c.isDown }

func (c *readerTest) Call(ctx context.Context, _, name string, request []byte) ([]byte, error) {
	if c.unreachable {
		return nil, errors.New("unreachable")
	}
	response, err := c.handlers[name](ctx, request)
	c.responseBytes = len(response)
	return response, err
}

func reportCalls(m *Monitor, count, failed uint64, tries ...api.TryReport) {
	report := api.CallReport{From: "web", To: "payments", Period: second, Count: count, Failed: failed, Tries: tries}
	m.Count([]api.CallReport{report}, duringRollout)
	m.Report("client", []api.CallReport{report}, 0)
}

// duringRollout has the service payments, whose canary is version 2 since index 7.
var duringRollout = func() *catalog.State {
	txn := catalog.NewState().Txn()
	_ = txn.SetPolicy(7, "payments", &registry.Policy{
		Service: "payments", AutoRollout: new(registry.Duration(time.Minute)), Rollouts: registry.Rollouts{
			{Version: "0", State: registry.RolloutRolledBack}, {Version: "1", State: registry.RolloutPromoted},
			{Version: "2", State: registry.RolloutRunning, ID: 7},
		},
	})
	return txn.Commit()
}()

// tries takes the next reading of the rollout, and returns its counts by version and result.
func (c *readerTest) tries() map[string]uint64 {
	counts := map[string]uint64{}
	increases, _ := c.reader.Tries(c.t.Context(), "payments", 7)
	for _, i := range increases {
		counts[strings.TrimSpace(i.Version+" "+string(i.Result))] += i.Count
	}
	return counts
}

// wantCalls takes the next reading after 5 s.
func (c *readerTest) wantCalls(wantCount, wantFailed uint64) {
	c.t.Helper()
	time.Sleep(5 * time.Second)
	var count, failed uint64
	for _, increase := range c.reader.Calls(c.t.Context()) {
		count += increase.Count
		failed += increase.Failed
	}
	if count != wantCount || failed != wantFailed {
		c.t.Errorf("got %d calls with %d failures, want %d with %d", count, failed, wantCount, wantFailed)
	}
}

func TestReaderReturnsEachCallOnce(t *testing.T) {
	withReader(t, func(c *readerTest) {
		for range 2 * callreport.Window / (5 * time.Second) { // The counters outlast their first slots.
			reportCalls(c.local, 10, 1)
			reportCalls(c.remote, 20, 2)
			c.wantCalls(30, 3)
		}
		c.wantCalls(0, 0)
	})
}

func TestReaderCatchesUpWithANodeThatMissedReadings(t *testing.T) {
	withReader(t, func(c *readerTest) {
		for range 2 { // The reader knows the counter only the second time.
			c.unreachable = true
			for range 10 {
				reportCalls(c.remote, 10, 1)
				c.wantCalls(0, 0)
			}
			c.unreachable = false
			c.wantCalls(100, 10)
		}
	})
}

func TestReaderFollowsACounterThatStartsAgain(t *testing.T) {
	withReader(t, func(c *readerTest) {
		reportCalls(c.remote, 10, 5)
		c.wantCalls(10, 5)
		c.restartRemote()
		reportCalls(c.remote, 30, 1)
		c.wantCalls(30, 1)

		time.Sleep(callreport.Window) // The counter expires.
		reportCalls(c.remote, 7, 0)
		c.wantCalls(7, 0)
	})
}

func TestReaderSkipsThePastOfAnOldCounter(t *testing.T) {
	for name, makeUnknown := range map[string]func(*readerTest){
		"a new reader": func(c *readerTest) { c.reader = c.local.NewReader() },
		"a long partition": func(c *readerTest) {
			c.unreachable = true
			time.Sleep(maxReadingGap)
			c.wantCalls(0, 0)
			c.unreachable = false
			if len(c.reader.calls) > 0 {
				c.t.Errorf("the reader remembers %d counters, want none", len(c.reader.calls))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withReader(t, func(c *readerTest) {
				reportCalls(c.remote, 100, 100)
				c.wantCalls(100, 100)
				makeUnknown(c)
				c.wantCalls(0, 0)
				reportCalls(c.remote, 10, 1)
				c.wantCalls(10, 1)
			})
		})
	}
}

func TestReaderReturnsTheFirstTriesOfEachSide(t *testing.T) {
	withReader(t, func(c *readerTest) {
		reportCalls(c.remote, 1, 0,
			api.TryReport{Version: "2", Result: api.ResultTimeout, Count: 1, Policy: 8},
			api.TryReport{Version: "1", Result: api.ResultSuccess, Count: 2, Policy: 7},
			api.TryReport{Result: api.ResultSuccess, Count: 4, Policy: 7},
			api.TryReport{Version: "0", Result: api.ResultSuccess, Count: 8, Policy: 7},
			api.TryReport{Version: "1", Result: api.ResultSuccess, Count: 16, Policy: 6},
			api.TryReport{Version: "2", Result: api.ResultSuccess, Count: 32, Policy: 7, Retry: true},
			api.TryReport{Version: "2", Result: api.ResultSuccess, Count: 64, Policy: 7, Pinned: true})
		if got, _ := c.reader.Tries(c.t.Context(), "other", 7); got != nil {
			c.t.Errorf("got %+v, want no tries of another service", got)
		}
		if diff := cmp.Diff(map[string]uint64{"2 timeout": 1, "success": 6, "(other)": 88}, c.tries()); diff != "" {
			c.t.Errorf("(-want +got):\n%s", diff)
		}
	})
}

func TestReaderSubtractsLatenciesAndUnkeyedTries(t *testing.T) {
	withReader(t, func(c *readerTest) {
		for _, count := range []uint32{math.MaxUint32, 3} { // The bucket overflows in the second reading.
			timeouts := api.TryReport{Version: "2", Result: api.ResultTimeout, Count: uint64(count), Policy: 8}
			timeouts.Unkeyed = 2
			timeouts.Latencies = []api.LatencyBucket{{UpTo: second, Count: uint64(count)}}
			reportCalls(c.remote, 1, 0, timeouts)

			want := Increase{
				Service: "payments", Version: "2", Result: api.ResultTimeout, Unkeyed: 2,
				Count: uint64(count), Failed: uint64(count), Latencies: make([]uint32, callreport.NumBuckets),
			}
			want.Latencies[callreport.BucketOf(time.Second)] = count
			got, _ := c.reader.Tries(c.t.Context(), "payments", 7)
			if diff := cmp.Diff([]Increase{want}, got); diff != "" {
				c.t.Errorf("(-want +got):\n%s", diff)
			}
		}
	})
}

// A new leader discards its first reading, so no later one may have these tries.
func TestReaderReturnsOldTriesOnce(t *testing.T) {
	withReader(t, func(c *readerTest) {
		reportCalls(c.remote, 1, 0, api.TryReport{Result: api.ResultSuccess, Count: 1, Policy: 7})
		time.Sleep(2 * maxReadingGap)
		c.reader = c.local.NewReader()
		for _, want := range []int{1, 0} {
			if got := c.tries(); len(got) != want {
				c.t.Errorf("got %+v, want %d increases", got, want)
			}
			time.Sleep(2 * maxReadingGap)
		}
	})
}

func TestReadingIsIncompleteWithoutANodeThatRuns(t *testing.T) {
	withReader(t, func(c *readerTest) {
		for _, test := range []struct{ unreachable, isDown, want bool }{
			{false, false, true}, {true, false, false}, {true, true, true},
		} {
			c.unreachable, c.isDown = test.unreachable, test.isDown
			if _, got := c.reader.Tries(c.t.Context(), "payments", 7); got != test.want {
				c.t.Errorf("%+v: complete is %t", test, got)
			}
		}
	})
}

func TestInventedNamesAreLimitedAndDisplaceNoService(t *testing.T) {
	withReader(t, func(c *readerTest) {
		for n := range 2 * maxUnknownServices {
			invented := reportOf(fmt.Sprint("invented-", n), 1)
			c.local.Count(invented, duringRollout)
			c.local.Report("client", invented, 0)
		}
		reportCalls(c.local, 10, 3, api.TryReport{Version: "2", Result: api.ResultTimeout, Count: 3, Policy: 7})
		if got := c.tries(); got["2 timeout"] != 3 || c.local.Dropped() == 0 {
			c.t.Errorf("got %v after %d records were dropped, want 3 timeouts", got, c.local.Dropped())
		}
		c.wantCalls(maxUnknownServices+10, 3)

		// A service that leaves the registry counts for the limit too.
		time.Sleep(counterCleaningInterval)
		c.local.Count(reportOf("payments", 1), catalog.NewState())
		if got := len(c.local.counters.services); got != maxUnknownServices {
			c.t.Errorf("got %d counters, want %d", got, maxUnknownServices)
		}
	})
}

// Every node reads the calls from every other node every 5 s.
func TestReadingOfCallsDoesNotGrowWithCallersOrVersions(t *testing.T) {
	withReader(t, func(c *readerTest) {
		latencies := []api.LatencyBucket{{UpTo: second, Count: 1}}
		for n := range 50 {
			tries := api.TryReport{Version: fmt.Sprint(n), Result: "5xx", Count: 1, Policy: 7, Latencies: latencies}
			c.remote.Count([]api.CallReport{{
				From: fmt.Sprint("caller-", n), To: "payments", Period: second,
				Count: 1, Failed: 1, Latencies: latencies, Tries: []api.TryReport{tries},
			}}, duringRollout)
		}
		c.wantCalls(50, 50)
		if c.responseBytes > 100 {
			c.t.Errorf("the response for one service has %d bytes, want at most 100", c.responseBytes)
		}
	})
}
