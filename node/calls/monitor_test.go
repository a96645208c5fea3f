package calls

import (
	"context"
	"fmt"
	"math"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/memlimit"
)

const second = registry.Duration(time.Second)

func reportOf(service string, count uint64) []api.CallReport {
	return []api.CallReport{{From: "web", To: service, Period: registry.Duration(time.Minute), Count: count}}
}

func TestRateOfClientsThatReportAlternately(t *testing.T) {
	for _, clients := range []int{1, 2, 3, 20} {
		synctest.Test(t, func(t *testing.T) {
			m := NewMonitor(singleNode{})
			for n := range 10 * clients {
				m.Report("client", reportOf("payments", 60), 0)
				got, want := m.Calls(t.Context(), "", callreport.Window, nil).Calls[0].Rate, float64(clients)
				if (clients == 1 || n >= 5*clients) && math.Abs(got-want) > want/10 {
					t.Errorf("after report %d: the rate is %f, want %f", n, got, want)
				}
				time.Sleep(callreport.ReportInterval / time.Duration(clients))
			}
		})
	}
}

func TestPairsAreLimitedAndExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMonitor(singleNode{})
		time.Sleep(time.Second) // Each report lies within one slot.
		for _, instances := range []int{0, 1000} {
			room := memlimit.CallReports.Bytes(instances)
			want := room / (slotBytes + recordBytes + len("s00000payments"))
			for n := range want {
				m.Report("client", []api.CallReport{
					{From: fmt.Sprintf("s%05d", n), To: "payments", Period: second, Count: 1},
				}, instances)
			}
			if got := len(m.Calls(t.Context(), "", callreport.Window, nil).Calls); got != want {
				t.Errorf("with %d instances: got %d pairs, want %d", instances, got, want)
			}
		}
		time.Sleep(callreport.Window)
		m.Report("client", reportOf("new", 1), 0)
		if got := len(m.Calls(t.Context(), "", callreport.Window, nil).Calls); got != 1 {
			t.Errorf("got %d pairs, want only the new one", got)
		}
		time.Sleep(callreport.Window)
		if m.Calls(t.Context(), "", callreport.Window, nil); m.calls.bytes != 0 {
			t.Errorf("%d bytes are counted without reports, want 0", m.calls.bytes)
		}
	})
}

func TestFullStoreEvictsFromTheClientThatHoldsMost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMonitor(singleNode{})
		m.Report("flood", reportOf("before", 1), 0)
		for n := range 10_000 {
			time.Sleep(time.Microsecond)
			m.Report("flood", []api.CallReport{{From: fmt.Sprint("x", n), To: "shop", Period: second, Count: 1}}, 0)
			if n%100 == 0 {
				m.Report("web", reportOf(fmt.Sprint("s", n), 1), 0)
			}
			if limit := memlimit.CallReports.Bytes(0); m.calls.bytes > limit {
				t.Fatalf("the reports take %d bytes, want at most %d", m.calls.bytes, limit)
			}
		}
		if got := len(m.Calls(t.Context(), "web", callreport.Window, nil).Calls); got != 101 {
			t.Errorf("got %d pairs, want the 100 of the other client and the one from before the flood", got)
		}
		for _, want := range [][]string{{"n1"}, nil} {
			if got := m.Calls(t.Context(), "web", time.Minute, nil).IncompleteNodes; !slices.Equal(got, want) {
				t.Errorf("the incomplete nodes are %q, want %q", got, want)
			}
			time.Sleep(time.Minute)
		}
		if kept := uint64(len(m.calls.records)); m.Dropped() != 10_101-kept {
			t.Errorf("%d of 10101 records are kept, but %d count as dropped", kept, m.Dropped())
		}
		time.Sleep(callreport.Window)
		if m.Calls(t.Context(), "", callreport.Window, nil); m.calls.bytes != 0 {
			t.Errorf("%d bytes are counted without reports, want 0", m.calls.bytes)
		}
	})
}

// BenchmarkFloodOfReports measures a report of a new pair in the largest store, with its part of the evictions.
func BenchmarkFloodOfReports(b *testing.B) {
	m := NewMonitor(singleNode{})
	for n := 0; b.Loop(); n++ {
		m.Report("flood", reportOf(fmt.Sprint("s", n), 1), memlimit.MaxInstances)
	}
}

// docs/reference/api-concepts.md promises this number.
func TestSizeLimitFits750PairsThatReportOften(t *testing.T) {
	testutil.SkipSlowWithRace(t)
	heap := func() int {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int(stats.HeapAlloc)
	}
	synctest.Test(t, func(t *testing.T) {
		m, before := NewMonitor(singleNode{}), heap()
		latencies := []api.LatencyBucket{{UpTo: second / 1000, Count: 4}, {UpTo: second / 10, Count: 1}}
		tries := []api.TryReport{
			{Result: "success", Count: 5, Latencies: latencies}, {Result: "4xx", Count: 5, Latencies: latencies},
		}
		for range (callreport.Window + longSlot) / Step {
			time.Sleep(Step)
			for n := range 750 {
				m.Report("client", []api.CallReport{
					{
						From: fmt.Sprint("caller-", n), To: fmt.Sprint("service-", n%100), Period: 10 * second,
						Count: 10, Latencies: latencies, Tries: tries,
					},
				}, 0)
			}
			if got := len(m.calls.records); got != 750+200 {
				t.Fatalf("got %d records, want all pairs, and two results for each of 100 services", got)
			}
		}
		if used := heap() - before; used > m.calls.bytes*11/10 {
			t.Errorf("the reports take %d bytes, but only %d are counted", used, m.calls.bytes)
		}
	})
}

func TestManyClientsReportLessOften(t *testing.T) {
	m := NewMonitor(unresponsiveCluster{})
	for instances, want := range map[int]time.Duration{
		0: 5 * time.Second, 400: 20 * time.Second, 100_000: time.Minute,
	} {
		if got := m.NextReport(instances); got != want {
			t.Errorf("with %d instances: got %s, want %s", instances, got, want)
		}
	}
	for range 300 {
		m.AddWatch("web", nil)
	}
	if got := m.NextReport(0); got != 30*time.Second {
		t.Errorf("with 300 watches at one of two nodes: got %s, want 30s", got)
	}
}

// unresponsiveCluster has a second node that never responds.
type unresponsiveCluster struct{}

func (unresponsiveCluster) RaftID() string            { return "r1" }
func (unresponsiveCluster) IsUnreachable(string) bool { return false }
func (unresponsiveCluster) NodeNames() map[string]string {
	return map[string]string{"r1": "n1", "r2": "n2"}
}

func (unresponsiveCluster) Call(ctx context.Context, _, _ string, _ []byte) ([]byte, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

type singleNode struct{ unresponsiveCluster }

func (singleNode) NodeNames() map[string]string { return map[string]string{"r1": "n1"} }

func TestQueryNamesUnresponsiveNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, start := NewMonitor(unresponsiveCluster{}), time.Now()
		m.Report("client", reportOf("payments", 1), 0)
		got := m.Calls(t.Context(), "", callreport.Window, nil)
		if len(got.Calls) != 1 || !slices.Equal(got.MissingNodes, []string{"n2"}) ||
			time.Since(start) != responseTimeout {
			t.Errorf("got %+v after %s; want 1 call, and n2 missing after %s", got, time.Since(start), responseTimeout)
		}
	})
}
