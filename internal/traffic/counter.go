package traffic

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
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
	RecordTry(service string, try Try)
}

// NotMeasured is the latency of a call whose duration says nothing about the service, such as a stream.
const NotMeasured time.Duration = -1

// Try is a request to one instance.
type Try struct {
	Outcome
	Instance *registry.Instance // nil if there was none to call
	Latency  time.Duration      // or [NotMeasured]
	Retry    bool               // whether it is not the first try of its call
}

// NoInstance is the try of a call that has found no instance.
func NoInstance() Try {
	return Try{Outcome: Outcome{Result: api.ResultNoInstance}, Latency: NotMeasured}
}

const (
	// These limit the memory of a [Counter]. Calls to further services are not counted, and further instances of a service are not named.
	maxServices        = 1_000
	maxFailedInstances = 1_000

	// forgetUnused is the time without calls after which a service or a failing instance is forgotten. By default, a circuit breaker
	// allows a try earlier.
	forgetUnused = 10 * time.Minute

	// failingAfter is how many failed tries in a row make an instance failing. It is low, because a balancer soon avoids the instance.
	failingAfter = 3

	// otherVersions stands for the versions that do not fit into a report.
	otherVersions = "(other)"
)

// Counter counts the calls and tries of one client. The zero value is ready to use. Its methods are safe for concurrent use.
type Counter struct {
	services sync.Map // name to *serviceCounts
	len      atomic.Int64
}

// serviceCounts holds what has happened since the last report about a service.
type serviceCounts struct {
	mu     sync.Mutex
	since  time.Time // of the last report, or else of the first call
	usedAt time.Time // of the last report with calls
	called bool      // whether any call has been counted yet

	calls           counts
	failed, retries uint64
	tries           map[tryKey]*counts
	instances       map[string]*failures // by ID
}

type tryKey struct {
	version string
	result  api.Result
}

// counts counts calls or tries, and their latencies.
type counts struct {
	count     uint64
	latencies [numBuckets]uint32
}

func (c *counts) add(latency time.Duration) {
	c.count++
	if latency >= 0 {
		c.latencies[bucketOf(latency)]++
	}
}

func (c *counts) buckets() (buckets []api.LatencyBucket) {
	for n, count := range c.latencies {
		if count > 0 {
			buckets = append(buckets, api.LatencyBucket{UpTo: registry.Duration(bounds[n]), Count: uint64(count)})
		}
	}
	return buckets
}

// failures describes the failed tries of an instance.
type failures struct {
	count  uint64 // since the last report
	inARow int    // since the last success
	last   time.Time
	cause  string
}

// service returns nil if the calls to a service are not counted.
func (c *Counter) service(name string) *serviceCounts {
	value, known := c.services.Load(name)
	if !known {
		if c.len.Load() >= maxServices || !registry.ValidName(name) {
			return nil
		}
		s := &serviceCounts{since: time.Now(), usedAt: time.Now(), tries: map[tryKey]*counts{}, instances: map[string]*failures{}}
		if value, known = c.services.LoadOrStore(strings.Clone(name), s); !known {
			c.len.Add(1)
		}
	}
	return value.(*serviceCounts)
}

// Add counts a call, and reports whether it is the first one to the service.
func (c *Counter) Add(service string, latency time.Duration, failed bool) (first bool) {
	s := c.service(service)
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls.add(latency)
	if failed {
		s.failed++
	}
	first, s.called = !s.called, true
	return first
}

// AddTry counts a try. It is reported together with the next call.
func (c *Counter) AddTry(service string, try Try) {
	s := c.service(service)
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if try.Retry {
		s.retries++
	}
	if !slices.Contains(api.Results, try.Result) {
		return
	}
	k := tryKey{result: try.Result}
	if try.Instance != nil {
		k.version = try.Instance.Metadata["version"]
		s.addToInstance(try.Instance.ID, try.Outcome)
	}
	s.triesOf(k).add(try.Latency)
}

func (s *serviceCounts) triesOf(k tryKey) *counts {
	if tries := s.tries[k]; tries != nil {
		return tries
	}
	if k.version != otherVersions && len(s.tries) >= MaxTryReports-len(api.Results) {
		return s.triesOf(tryKey{otherVersions, k.result})
	}
	s.tries[k] = &counts{}
	return s.tries[k]
}

func (s *serviceCounts) addToInstance(id string, o Outcome) {
	f := s.instances[id]
	if !o.Result.Failed() {
		if f != nil {
			f.inARow = 0
		}
		return
	}
	if f == nil {
		if len(s.instances) >= maxFailedInstances || !registry.ValidName(id) {
			return
		}
		f = &failures{}
		s.instances[id] = f
	}
	f.count++
	f.inARow++
	f.last, f.cause = time.Now(), cmp.Or(o.Cause, string(o.Result))
}

// TakeReports returns the calls since it was last called. Only one goroutine may call it.
func (c *Counter) TakeReports(caller string) (reports []api.CallReport) {
	for service, value := range c.services.Range {
		s := value.(*serviceCounts)
		if r := s.takeReport(); r.Count > 0 {
			r.From, r.To = caller, service.(string)
			reports = append(reports, r)
		} else if time.Since(s.usedAt) > forgetUnused {
			c.services.Delete(service) // A concurrent call may not be counted.
			c.len.Add(-1)
		}
	}
	return reports
}

func (s *serviceCounts) takeReport() api.CallReport {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	period := min(max(now.Sub(s.since).Round(time.Millisecond), minPeriod), Window)
	if s.since = now; s.calls.count == 0 {
		return api.CallReport{}
	}
	r := api.CallReport{
		Period: registry.Duration(period), Count: s.calls.count, Failed: s.failed, Retries: s.retries, Latencies: s.calls.buckets(),
		Instances: s.takeInstances(),
	}
	for k, tries := range s.tries {
		r.Tries = append(r.Tries, api.TryReport{Version: shorten(k.version), Result: k.result, Count: tries.count, Latencies: tries.buckets()})
	}
	s.usedAt, s.calls, s.failed, s.retries = now, counts{}, 0, 0
	clear(s.tries)
	return r
}

// takeInstances returns the instances that fail most. A failing instance is named again and again, also while it gets no tries. Otherwise
// it would disappear from the reports as soon as its circuit breaker opens.
func (s *serviceCounts) takeInstances() (named []api.InstanceFailures) {
	worstFirst := func(a, b string) int {
		x, y := s.instances[a], s.instances[b]
		return cmp.Or(cmp.Compare(y.count, x.count), y.last.Compare(x.last))
	}
	for _, id := range slices.SortedFunc(maps.Keys(s.instances), worstFirst) {
		f := s.instances[id]
		if failing := f.inARow >= failingAfter; (failing || f.count > 0) && len(named) < MaxInstances {
			named = append(named, api.InstanceFailures{ID: id, FailedTries: f.count, Cause: shorten(f.cause), Failing: failing})
		}
		if f.count = 0; f.inARow == 0 || time.Since(f.last) > forgetUnused {
			delete(s.instances, id)
		}
	}
	return named
}

func shorten(text string) string { return strings.ToValidUTF8(text[:min(len(text), maxText)], "") }

// Requests divides reports into requests that stay below the size that a node accepts, which is 1 MiB.
func Requests(reports []api.CallReport) (requests [][]api.CallReport) {
	const maxBytes = 512 << 10
	bytes := maxBytes
	for _, r := range reports {
		encoded, _ := json.Marshal(r) // It has only strings and integers.
		if bytes += len(encoded); bytes > maxBytes || len(requests[len(requests)-1]) == MaxReports {
			requests, bytes = append(requests, nil), len(encoded)
		}
		requests[len(requests)-1] = append(requests[len(requests)-1], r)
	}
	return requests
}
