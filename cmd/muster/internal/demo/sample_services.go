package demo

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/tracing"
)

const (
	callInterval = 20 * time.Millisecond
	callTimeout  = 10 * time.Second
	hedgeAfter   = 100 * time.Millisecond
	pollInterval = 50 * time.Millisecond

	// maxCalls limits the calls in progress. On a slow machine, calls would otherwise pile up and
	// leave no CPU time for the nodes of muster dev.
	maxCalls = 20

	// statsWindow is the time that the rates and the latency of [Stats] cover.
	statsWindow = 3 * time.Second
)

// sample describes a service of the shop.
type sample struct {
	name     string
	calls    []dependency
	work     time.Duration // how long an instance takes for a request
	versions []string      // one for each instance

	// These fields are set only for versions that the user rolls out; see [Samples.StartVersion].
	firstNumber int  // the IDs of the instances count on from this number
	bad         bool // whether the version fails badShare of its calls
}

// dependency is a service that a sample calls.
type dependency struct {
	service string
	every   uint64 // 1 for a call with each request, 5 for a call with every fifth
}

var shop = []sample{
	{
		name:     "storefront",
		calls:    []dependency{{service: "catalog", every: 2}, {service: "orders", every: 1}},
		versions: []string{"5.0.2", "5.0.2"},
	},
	{
		name:     "catalog",
		calls:    []dependency{{service: "inventory", every: 3}},
		work:     time.Millisecond,
		versions: []string{"3.1.0", "3.1.0"},
	},
	{
		name: "orders",
		calls: []dependency{
			{service: "inventory", every: 4},
			{service: "payments", every: 1},
			{service: "email", every: 20},
		},
		work:     time.Millisecond,
		versions: []string{"1.8.0", "1.8.0", "1.8.0"},
	},
	{
		name:     "payments",
		calls:    []dependency{{service: "fraud", every: 10}, {service: "ledger", every: 3}},
		work:     3 * time.Millisecond,
		versions: []string{"2.3.1", "2.3.1", "2.3.1", "2.3.1", "2.3.1", "2.4.0"},
	},
	{name: "inventory", work: time.Millisecond, versions: []string{"1.2.4", "1.2.4"}},
	{name: "email", work: 2 * time.Millisecond, versions: []string{"0.9.1"}},
	{name: "fraud", work: 2 * time.Millisecond, versions: []string{"4.0.0"}},
	{name: "ledger", work: time.Millisecond, versions: []string{"2.0.3"}},
}

func (s sample) id(n int) string { return fmt.Sprintf("%s-%d", s.name, s.firstNumber+n+1) }

// Samples are the services of a shop in this process. storefront starts 50 checkouts a second,
// which cause all calls. Each instance has its own port and its own SDK client. The methods are not
// safe for concurrent use.
type Samples struct {
	nodes     []string // URLs
	exporter  *tracing.Exporter
	releases  int
	instances []*instance
	paused    *instance
	failing   *instance
	traces    *recorder

	stopCalls context.CancelFunc
	calling   sync.WaitGroup
	started   time.Time // when the calls began

	mu     sync.Mutex
	totals Stats
	recent []call // the calls that ended within statsWindow, the oldest first
}

type call struct {
	end      time.Time
	duration time.Duration
	failed   bool
}

// StartSamples registers the instances at the nodes with the given URLs. It returns when all are
// healthy and the calls have begun. The context limits only the start. Call [Samples.Close] to end
// them. The exporter may be nil.
func StartSamples(ctx context.Context, nodes []string, exporter *tracing.Exporter) (*Samples, error) {
	callCtx, stopCalls := context.WithCancel(context.WithoutCancel(ctx))
	s := &Samples{nodes: nodes, exporter: exporter, stopCalls: stopCalls, traces: newRecorder()}
	if err := s.startInstances(ctx); err != nil {
		s.Close(ctx)
		return nil, fmt.Errorf("start sample services: %w", err)
	}
	s.started = time.Now()
	callers := s.instancesOf("storefront")
	s.calling.Go(func() { s.sendCalls(callCtx, callers) })
	return s, nil
}

func (s *Samples) startService(ctx context.Context, service sample) error {
	for n := range service.versions {
		traces := s.exporter.Provider(service.name, service.id(n), s.traces)
		i, err := startInstance(ctx, s.nodes, service, n, traces)
		if err != nil {
			return err
		}
		s.instances = append(s.instances, i)
	}
	return nil
}

func (s *Samples) startInstances(ctx context.Context) error {
	for _, service := range shop {
		if err := s.startService(ctx, service); err != nil {
			return err
		}
	}
	for _, i := range s.instances {
		for _, d := range i.service.calls {
			if err := i.awaitInstances(ctx, d.service, len(s.instancesOf(d.service))); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *Samples) instancesOf(service string) []*instance {
	return slices.DeleteFunc(slices.Clone(s.instances), func(i *instance) bool { return i.service.name != service })
}

// sendCalls starts calls at a fixed rate until ctx ends.
// Slow calls lower the rate only if there are maxCalls of them.
func (s *Samples) sendCalls(ctx context.Context, callers []*instance) {
	ticker := time.NewTicker(callInterval)
	defer ticker.Stop()
	running := semaphore.NewWeighted(maxCalls)
	for n := 0; running.Acquire(ctx, 1) == nil; n++ {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
		s.calling.Go(func() {
			defer running.Release(1)
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
			defer cancel()
			start := time.Now()
			s.record(start, callers[n%len(callers)].checkout(ctx))
		})
	}
}

func (s *Samples) record(start time.Time, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.totals.Calls++
	if err != nil {
		s.totals.Failed++
		s.totals.LastError = err
	}
	for len(s.recent) > 0 && time.Since(s.recent[0].end) > statsWindow {
		s.recent = s.recent[1:]
	}
	s.recent = append(s.recent, call{end: time.Now(), duration: time.Since(start), failed: err != nil})
}

// Stats describes the calls of storefront that have ended.
type Stats struct {
	Calls, Failed int // since the start
	LastError     error

	Rate    float64       // calls per second within the window
	Failing float64       // the share of the calls within the window that have failed
	P99     time.Duration // within the window
}

func (s Stats) String() string {
	return fmt.Sprintf("%3.0f calls/s   %2.0f%% failing   %d of %d failed   p99 %.1f ms",
		s.Rate, 100*s.Failing, s.Failed, s.Calls, s.P99.Seconds()*1000)
}

// Stats returns the totals, and the rates and the latency of the last few seconds.
func (s *Samples) Stats() Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	var durations []time.Duration
	failed := 0
	for _, c := range s.recent {
		if time.Since(c.end) > statsWindow {
			continue
		}
		durations = append(durations, c.duration)
		if c.failed {
			failed++
		}
	}
	stats := s.totals
	if len(durations) > 0 {
		slices.Sort(durations)
		stats.P99 = durations[len(durations)*99/100]
		stats.Failing = float64(failed) / float64(len(durations))
		stats.Rate = float64(len(durations)) / min(statsWindow, time.Since(s.started)).Seconds()
	}
	return stats
}

// Trace returns the last trace with a retry, if that trace began within maxAge. Otherwise it
// returns the last trace, or false if there is none yet.
func (s *Samples) Trace(maxAge time.Duration) (Trace, bool) { return s.traces.choose(maxAge) }

// Pause makes an instance of payments hang: it accepts connections, but responds to no request and
// sends no heartbeat. It returns the ID of the instance, and false if this instance was already
// paused.
func (s *Samples) Pause() (id string, ok bool) {
	if s.paused != nil {
		return s.paused.id, false
	}
	s.paused = s.lastCalled()
	s.paused.resumed.Store(new(make(chan struct{})))
	return s.paused.id, true
}

// lastCalled returns the working instance of payments that got the latest call. Callers prefer fast
// instances, so another instance might get no calls, and its fault would have no effect to show.
func (s *Samples) lastCalled() *instance {
	isFaulty := func(i *instance) bool { return i == s.paused || i == s.failing }
	working := slices.DeleteFunc(s.instancesOf("payments"), isFaulty)
	return slices.MaxFunc(working, func(a, b *instance) int {
		return cmp.Compare(a.lastCall.Load(), b.lastCall.Load())
	})
}

// Fail makes an instance of payments respond to all calls with status 500. Its health check still
// passes. It returns the ID of the instance, and false if this instance was already failing.
func (s *Samples) Fail() (id string, ok bool) {
	if s.failing != nil {
		return s.failing.id, false
	}
	s.failing = s.lastCalled()
	s.failing.fails.Store(true)
	return s.failing.id, true
}

// Repair undoes [Samples.Fail] and returns the ID of the instance, or "" if none is failing.
func (s *Samples) Repair() (id string) {
	if s.failing != nil {
		s.failing.fails.Store(false)
		id = s.failing.id
		s.failing = nil
	}
	return id
}

// Resume continues the paused instance and returns its ID, or "" if none is paused.
func (s *Samples) Resume() (id string) {
	if s.paused != nil {
		close(*s.paused.resumed.Swap(nil))
		id = s.paused.id
		s.paused = nil
	}
	return id
}

// StopCalls stops starting calls, and waits for the calls in flight.
func (s *Samples) StopCalls() {
	s.stopCalls()
	s.calling.Wait()
}

// Close stops the calls and the instances. It tries for 2 s to deregister them, even if ctx has
// ended.
func (s *Samples) Close(ctx context.Context) {
	s.StopCalls()
	s.Resume()
	stopInstances(ctx, s.instances)
}

func stopInstances(ctx context.Context, instances []*instance) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Second)
	defer cancel()
	concurrent.ForEach(instances, func(i *instance) {
		_ = i.registration.Close(ctx) // After an error, the lease expires.
		i.close()
	})
}
