package traffic

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

// NotMeasured is the latency of a call whose duration says nothing about the service, such as a
// stream.
const NotMeasured time.Duration = -1

// Try is a request to one instance.
type Try struct {
	Outcome
	Instance *registry.Instance // nil if there was none to call
	Latency  time.Duration      // or [NotMeasured]
	Retry    bool               // whether it is not the first try of its call

	Policy *registry.Policy // by which the instance was chosen; can be nil
	Pinned bool
	Keyed  bool // whether a sticky key has decided the version
}

// NoInstance is the try of a call that has found no instance.
func NoInstance() Try {
	return Try{Result: api.ResultNoInstance, Latency: NotMeasured}
}

const (
	// These limit the memory of a [Counter]. Calls to further services are not counted, and further
	// instances of a service are not named.
	maxServices       = 1_000
	maxTriedInstances = 10_000

	// forgetUnused is the time without calls after which a service or an instance is forgotten. By
	// default, a circuit breaker allows a try earlier.
	forgetUnused = 10 * time.Minute

	// failingAfter is how many failed tries in a row make an instance failing. It is low, because
	// the default balancer avoids an instance for many seconds after each failure. For an instance
	// that has never succeeded, one try is enough.
	failingAfter = 2
)

// Counter counts the calls and tries of one client. The zero value is ready to use.
// Its methods are safe for concurrent use.
type Counter struct {
	// ReportSoon is notified of the first call to each service, and of new callers of a listener.
	// It can be nil. Set it before the first use.
	ReportSoon chan struct{}

	// Identity is that of the client, or "". Set it before the first use.
	Identity string

	services sync.Map // name to *serviceCounts
	len      atomic.Int64
}

// CounterOf returns the counter of an lb.Source, or nil if the source reports no calls.
func CounterOf(source interface{ CallCounter() any }) *Counter {
	if counter := source.CallCounter(); counter != nil {
		return counter.(*Counter)
	}
	return nil
}

// serviceCounts holds what has happened since the last report about a service.
type serviceCounts struct {
	mu     sync.Mutex
	since  time.Time // of the last report, or else of the first call
	usedAt time.Time // of the last report with calls
	called bool      // whether any call or stalled try has been counted yet

	inRollout bool // whether the latest try with a policy was made during a rollout

	calls           counts
	hasStalled      bool // whether tries has a stalled try, which must not wait for the end of a call
	failed, retries uint64
	tries           map[tryKey]*counts
	instances       map[string]*instanceTries // by ID

	// seesFailures is true from a failed try at an instance to the end of a period in which no
	// instance has failed 1% of its tries. Earlier successes say nothing about an outage.
	seesFailures bool

	withIdentity, withoutIdentity bool // whether such instances were tried
}

type tryKey struct {
	version string
	tryKind
}

// tryKind has the fields of an [api.TryReport] that differ between the tries at one instance.
type tryKind struct {
	result        api.Result
	policy        uint64
	pinned, retry bool
	unkeyed       bool
	stalled       bool
}

func (t *Try) kind() tryKind {
	if t.Policy == nil { // Nodes that know no policies would refuse the field retry.
		return tryKind{result: t.Result}
	}
	followsShares := !t.Pinned && !t.Retry
	return tryKind{
		result:  t.Result,
		policy:  t.Policy.ModifyIndex,
		pinned:  t.Pinned,
		retry:   t.Retry,
		unkeyed: followsShares && !t.Keyed && t.Policy.Rollouts.Running() != nil,
	}
}

// counts counts calls or tries, and their latencies.
type counts struct {
	count     uint64
	latencies [callreport.NumBuckets]uint32
}

func (c *counts) add(latency time.Duration) {
	c.count++
	if latency >= 0 {
		c.latencies[callreport.BucketOf(latency)]++
	}
}

// instanceTries describes the tries at an instance.
type instanceTries struct {
	// The last try since the last report, and where it was counted.
	// The next one is usually the same, which saves two lookups.
	instance *registry.Instance
	kind     tryKind
	tries    *counts

	failed    uint64    // since the last report
	successes uint64    // since the last report, and only while seesFailures is true
	inARow    int       // failed tries since the last success
	succeeded bool      // at any time
	cause     string    // of the last failure
	triedAt   time.Time // when the period with the last try began
}

func (i *instanceTries) failing() bool { return i.inARow >= failingAfter || !i.succeeded }

// works reports whether the tries since the last report show that the instance works.
func (i *instanceTries) works() bool {
	return i.successes > 0 && !api.IsFailing(float64(i.failed)/float64(i.failed+i.successes))
}

// service returns nil if the calls to a service are not counted.
func (c *Counter) service(name string) *serviceCounts {
	value, known := c.services.Load(name)
	if !known {
		if c.len.Load() >= maxServices || !registry.ValidName(name) {
			return nil
		}
		s := &serviceCounts{
			since:     time.Now(),
			usedAt:    time.Now(),
			tries:     map[tryKey]*counts{},
			instances: map[string]*instanceTries{},
		}
		if value, known = c.services.LoadOrStore(strings.Clone(name), s); !known {
			c.len.Add(1)
		}
	}
	return value.(*serviceCounts)
}

// AddCall counts a call.
func (c *Counter) AddCall(service string, latency time.Duration, failed bool) {
	s := c.service(service)
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls.add(latency)
	if failed {
		s.failed++
	}
	c.notifyOfFirstUse(s)
}

// addStalled counts a try whose [StallTimer] has fired. Its latency is recorded as just above
// [callreport.StallTime], because a rollout recognizes stalled tries by their latency bucket.
func (c *Counter) addStalled(service string, key tryKey) {
	s := c.service(service)
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.triesOf(key).add(callreport.StallTime + 1)
	s.hasStalled = true
	s.inRollout = true
	c.notifyOfFirstUse(s)
}

// notifyOfFirstUse asks for an early report about a new service. The caller must hold s.mu.
func (c *Counter) notifyOfFirstUse(s *serviceCounts) {
	if !s.called {
		s.called = true
		concurrent.Notify(c.ReportSoon)
	}
}

// AddTry counts a try. It is reported together with the next call.
func (c *Counter) AddTry(service string, try Try) {
	s := c.service(service)
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if try.Policy != nil {
		s.inRollout = try.Policy.Rollouts.Running() != nil
	}
	if try.Retry {
		s.retries++
	}
	wasCanceled := try.Result == ""
	switch {
	case wasCanceled && try.Policy != nil:
		try.Result = api.ResultCanceled
		s.triesOf(tryKey{try.Instance.Version(), try.kind()}).add(try.Latency)
	case wasCanceled: // Only rollouts use canceled tries, and a rollout needs a policy.
	case try.Instance == nil:
		s.triesOf(tryKey{"", try.kind()}).add(try.Latency)
	default:
		s.addToInstance(&try)
	}
}

// triesOf returns the counts for a key, and creates them if needed. When a report is nearly full,
// further keys share one entry for each result. The caller must hold s.mu.
func (s *serviceCounts) triesOf(k tryKey) *counts {
	if tries := s.tries[k]; tries != nil {
		return tries
	}
	other := tryKey{callreport.OtherVersions, tryKind{result: k.result}}
	if k != other && len(s.tries) >= callreport.MaxTryReports-len(api.Results) {
		return s.triesOf(other)
	}
	s.tries[k] = &counts{}
	return s.tries[k]
}

func (s *serviceCounts) addToInstance(try *Try) {
	s.withIdentity = s.withIdentity || try.Instance.Identity
	s.withoutIdentity = s.withoutIdentity || !try.Instance.Identity
	id := try.Instance.ID
	i := s.instances[id]
	if i == nil {
		i = &instanceTries{}
		if len(s.instances) < maxTriedInstances && registry.ValidName(id) {
			s.instances[id] = i
		}
	}
	if kind := try.kind(); i.instance != try.Instance || i.kind != kind {
		i.instance = try.Instance
		i.kind = kind
		i.triedAt = s.since
		i.tries = s.triesOf(tryKey{try.Instance.Version(), kind})
	}
	i.tries.add(try.Latency)
	if try.Result.Failed() {
		i.failed++
		i.inARow++
		i.cause = try.Cause
		s.seesFailures = true
	} else {
		i.inARow = 0
		i.succeeded = true
	}
	if try.Result == api.ResultSuccess && s.seesFailures {
		i.successes++
	}
}

// TakeReports returns the calls since it was last called. Only one goroutine may call it.
func (c *Counter) TakeReports(caller string) []api.CallReport {
	return c.takeReports(caller, func(*serviceCounts) bool { return true })
}

// TakeRolloutReports is like [Counter.TakeReports] for the services with a running rollout.
// The same goroutine must call both.
func (c *Counter) TakeRolloutReports(caller string) []api.CallReport {
	return c.takeReports(caller, func(s *serviceCounts) bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.inRollout
	})
}

func (c *Counter) takeReports(caller string, selected func(*serviceCounts) bool) (reports []api.CallReport) {
	for service, value := range c.services.Range {
		s := value.(*serviceCounts)
		if !selected(s) {
			continue
		}
		if r := s.takeReport(); r.Count > 0 || len(r.Tries) > 0 {
			r.From = caller
			r.To = service.(string)
			r.Identity = c.Identity
			r.Encrypted = r.Encrypted && c.Identity != ""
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
	period := min(max(now.Sub(s.since).Round(time.Millisecond), callreport.MinPeriod), callreport.Window)
	s.since = now
	if s.calls.count == 0 && !s.hasStalled {
		return api.CallReport{}
	}
	r := api.CallReport{
		Period:    registry.Duration(period),
		Count:     s.calls.count,
		Failed:    s.failed,
		Retries:   s.retries,
		Latencies: callreport.BucketsOf(&s.calls.latencies),
		Instances: s.takeInstances(),
		Encrypted: s.withIdentity && !s.withoutIdentity,
	}
	for k, tries := range s.tries {
		report := api.TryReport{
			Version:   shorten(k.version),
			Result:    k.result,
			Count:     tries.count,
			Latencies: callreport.BucketsOf(&tries.latencies),
			Policy:    k.policy,
			Pinned:    k.pinned,
			Retry:     k.retry,
			Stalled:   k.stalled,
		}
		if k.unkeyed {
			report.Unkeyed = tries.count
		}
		r.Tries = append(r.Tries, report)
	}
	s.usedAt = now
	s.calls = counts{}
	s.hasStalled = false
	s.failed = 0
	s.retries = 0
	s.withIdentity = false
	s.withoutIdentity = false
	clear(s.tries)
	return r
}

// takeInstances returns the instances that fail most. A failing instance is named again and again,
// also while it gets no tries. Otherwise it would disappear from the reports as soon as its circuit
// breaker opens.
func (s *serviceCounts) takeInstances() (named []api.InstanceFailures) {
	var successes uint64 // at the instances that work
	byVersion := map[string]uint64{}
	for _, i := range s.instances {
		if i.works() {
			successes += i.successes
			byVersion[i.instance.Version()] += i.successes
		}
	}
	s.seesFailures = false
	for id, i := range s.instances {
		if i.failed == 0 && s.since.Sub(i.triedAt) > forgetUnused {
			delete(s.instances, id)
		} else if i.failed > 0 || i.failing() {
			failures := api.InstanceFailures{
				ID:          id,
				FailedTries: i.failed,
				Cause:       shorten(i.cause),
				Failing:     i.failing(),
			}
			if i.failed > 0 {
				failures.Successes = i.successes
			}
			if i.failed > 0 && !i.works() {
				failures.SuccessesElsewhere = successes
				failures.SuccessesAtOtherVersions = successes - byVersion[i.instance.Version()]
				s.seesFailures = true
			}
			named = append(named, failures)
		}
		i.instance = nil
		i.tries = nil
		i.failed = 0
		i.successes = 0
	}
	slices.SortFunc(named, func(a, b api.InstanceFailures) int {
		return cmp.Or(
			cmp.Compare(b.FailedTries, a.FailedTries),
			s.instances[b.ID].triedAt.Compare(s.instances[a.ID].triedAt),
		)
	})
	return named[:min(len(named), callreport.MaxInstances)]
}

func shorten(text string) string {
	return strings.ToValidUTF8(text[:min(len(text), callreport.MaxText)], "")
}

// Requests divides reports into requests that stay below the size that a node accepts, which is 1
// MiB.
func Requests(reports []api.CallReport) (requests [][]api.CallReport) {
	const maxBytes = 512 << 10
	bytes := maxBytes
	for _, r := range reports {
		encoded, _ := json.Marshal(r) // It has only strings and integers.
		if bytes += len(encoded); bytes > maxBytes || len(requests[len(requests)-1]) == callreport.MaxReports {
			requests, bytes = append(requests, nil), len(encoded)
		}
		requests[len(requests)-1] = append(requests[len(requests)-1], r)
	}
	return requests
}
