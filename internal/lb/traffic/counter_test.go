package traffic

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/registry"
)

func TestUnusedServicesMakeRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c Counter
		for n := range maxServices {
			c.AddCall(fmt.Sprint("s", n), 0, false)
		}
		c.TakeReports("shop")
		time.Sleep(forgetUnused + time.Second)
		c.TakeReports("shop")
		if c.AddCall("payments", 0, false); len(c.TakeReports("shop")) != 1 {
			t.Error("a call to a new service is not counted")
		}
	})
}

func TestTriesAtOneInstanceFollowItsVersion(t *testing.T) {
	var c Counter
	for _, version := range []string{"1.0", "2.0"} {
		i := &registry.Instance{ID: "p1", Metadata: map[string]string{"version": version}}
		for range 2 {
			c.AddTry("payments", Try{Result: api.ResultSuccess, Instance: i})
			c.AddCall("payments", 0, false)
			if got := c.TakeReports("web")[0].Tries; len(got) != 1 || got[0].Version != version {
				t.Errorf("got %+v, want a try at version %s", got, version)
			}
		}
	}
}

func TestCounterLosesNoConcurrentCall(t *testing.T) {
	var c Counter
	var callers sync.WaitGroup
	for n := range 4 {
		callers.Go(func() {
			for range 1000 {
				c.AddCall("payments", time.Hour, n == 0)
				c.AddCall("not a name", 0, false)
			}
		})
	}
	var reports []api.CallReport
	for range 500 {
		reports = append(reports, c.TakeReports("web")...)
	}
	callers.Wait()
	reports = append(reports, c.TakeReports("web")...)
	var count, failed uint64
	for _, r := range reports {
		count, failed = count+r.Count, failed+r.Failed
	}
	if err := callreport.Validate(reports); err != nil || count != 4000 || failed != 1000 {
		t.Errorf("got %d calls with %d failures: %v; want 4000 with 1000 in valid reports", count, failed, err)
	}
}

func BenchmarkCounterAdd(b *testing.B) {
	var c Counter
	b.ReportAllocs()
	for b.Loop() {
		c.AddCall("payments", 3*time.Millisecond, false)
	}
}
