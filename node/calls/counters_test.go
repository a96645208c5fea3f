package calls

import (
	"context"
	"errors"
	"fmt"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
)

// readerTest is a cluster in which a reader on the local node reaches the remote node through RPC.
type readerTest struct {
	unresponsiveCluster
	t             *testing.T
	local, remote *Monitor
	reader        *Reader

	handlers      map[string]func(context.Context, []byte) ([]byte, error)
	unreachable   bool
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
	m.Report("client", []api.CallReport{report}, 0)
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

func TestReaderReturnsFirstTriesUnderTheSelectedPolicies(t *testing.T) {
	withReader(t, func(c *readerTest) {
		for _, count := range []uint32{math.MaxUint32, 3} { // The bucket overflows in the second reading.
			timeouts := api.TryReport{Version: "2", Result: api.ResultTimeout, Count: uint64(count), Policy: 8}
			timeouts.Latencies = []api.LatencyBucket{{UpTo: second, Count: uint64(count)}}
			reportCalls(c.remote, 1, 0, timeouts,
				api.TryReport{Result: api.ResultSuccess, Count: 1},
				api.TryReport{Result: api.ResultSuccess, Count: 1, Policy: 6},
				api.TryReport{Result: api.ResultSuccess, Count: 1, Policy: 7, Retry: true},
				api.TryReport{Result: api.ResultSuccess, Count: 1, Policy: 7, Pinned: true})
			if got := c.reader.Tries(c.t.Context(), "other", 7); got != nil {
				c.t.Errorf("got %+v, want no tries of another service", got)
			}

			want := Increase{
				Service: "payments", Version: "2", Result: api.ResultTimeout,
				Count: uint64(count), Failed: uint64(count), Latencies: make([]uint32, callreport.NumBuckets),
			}
			want.Latencies[callreport.BucketOf(time.Second)] = count
			if diff := cmp.Diff([]Increase{want}, c.reader.Tries(c.t.Context(), "payments", 7)); diff != "" {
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
		reader := c.local.NewReader()
		for _, want := range []int{1, 0} {
			if got := reader.Tries(c.t.Context(), "payments", 7); len(got) != want {
				c.t.Errorf("got %+v, want %d increases", got, want)
			}
			time.Sleep(2 * maxReadingGap)
		}
	})
}

// Every node reads the calls from every other node every 5 s.
func TestReadingOfCallsDoesNotGrowWithCallersOrVersions(t *testing.T) {
	withReader(t, func(c *readerTest) {
		latencies := []api.LatencyBucket{{UpTo: second, Count: 1}}
		for n := range 50 {
			tries := api.TryReport{Version: fmt.Sprint(n), Result: "5xx", Count: 1, Policy: 7, Latencies: latencies}
			c.remote.Report("client", []api.CallReport{{
				From: fmt.Sprint("caller-", n), To: "payments", Period: second,
				Count: 1, Failed: 1, Latencies: latencies, Tries: []api.TryReport{tries},
			}}, 0)
		}
		c.wantCalls(50, 50)
		if c.responseBytes > 100 {
			c.t.Errorf("the response for one service has %d bytes, want at most 100", c.responseBytes)
		}
	})
}
