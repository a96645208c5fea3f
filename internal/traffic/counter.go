package traffic

import (
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/registry"
)

// Recorder is a source of instances that also records the calls to them. The client of the SDK is one.
type Recorder interface {
	RecordCall(service string, latency time.Duration, failed bool)
}

// NotMeasured is the latency of a call whose duration says nothing about the service, such as a stream.
const NotMeasured time.Duration = -1

// maxServices limits the memory of a [Counter]. Calls to further services are not counted.
const maxServices = 1_000

// forgetUnused is the time without calls after which a service makes room for another one.
const forgetUnused = 10 * time.Minute

// Counter counts the calls of one client. The zero value is ready to use.
type Counter struct {
	services sync.Map // name to *counts
	len      atomic.Int64
}

type counts struct {
	since             time.Time // of the last report, or else of the first call
	usedAt            time.Time // of the last report with calls
	succeeded, failed atomic.Uint64
	latencies         [numBuckets]atomic.Uint64
}

// Add counts a call, and reports whether it is the first one to the service. Only then it takes a lock or allocates memory.
// It is safe for concurrent use.
func (c *Counter) Add(service string, latency time.Duration, failed bool) (first bool) {
	value, known := c.services.Load(service)
	if !known {
		if c.len.Load() >= maxServices || !registry.ValidName(service) {
			return false
		}
		if value, known = c.services.LoadOrStore(strings.Clone(service), &counts{since: time.Now(), usedAt: time.Now()}); !known {
			c.len.Add(1)
		}
	}
	of := value.(*counts)
	if latency >= 0 {
		of.latencies[bucketOf(latency)].Add(1)
	}
	if failed {
		of.failed.Add(1)
	} else {
		of.succeeded.Add(1)
	}
	return !known
}

// TakeReports returns the calls since it was last called. Only one goroutine may call it. The latency of a concurrent call
// may be in another report than its count.
func (c *Counter) TakeReports(caller string) (reports []api.CallReport) {
	now := time.Now()
	for service, value := range c.services.Range {
		of := value.(*counts)
		period := min(max(now.Sub(of.since).Round(time.Millisecond), minPeriod), Window)
		of.since = now
		r := api.CallReport{From: caller, To: service.(string), Period: registry.Duration(period), Failed: of.failed.Swap(0)}
		if r.Count = r.Failed + of.succeeded.Swap(0); r.Count == 0 {
			if now.Sub(of.usedAt) > forgetUnused {
				c.services.Delete(service) // A concurrent call may not be counted.
				c.len.Add(-1)
			}
			continue
		}
		of.usedAt = now
		for n := range of.latencies {
			if count := of.latencies[n].Swap(0); count > 0 {
				r.Latencies = append(r.Latencies, api.LatencyBucket{UpTo: registry.Duration(bounds[n]), Count: count})
			}
		}
		reports = append(reports, r)
	}
	return reports
}
