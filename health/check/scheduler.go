package check

import (
	"cmp"
	"context"
	"iter"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

const (
	// timerGranularity groups the checks that start at the same time. Fewer wake-ups use less CPU.
	timerGranularity = 100 * time.Millisecond

	// newCheckInterval spaces out the first runs of new checks. If the regular time of a new check
	// comes earlier than its turn, the check runs at its regular time.
	newCheckInterval = 10 * time.Millisecond

	// maxRunning limits the checks that run at the same time. Checks that took longer than
	// slowCheck the last time have a limit of their own, so that unreachable instances do not delay
	// the others.
	maxRunning = 1024
	slowCheck  = 500 * time.Millisecond

	// An HTTP check opens a new connection after runsPerConnection runs; see [probe.Target.Close].
	runsPerConnection = 15

	// refreshInterval limits how often a check writes a new output to the log while its status
	// stays the same.
	refreshInterval = 20 * time.Second

	// workerIdleTime is how long a goroutine waits for another check before it ends; see
	// [Scheduler.work].
	workerIdleTime = time.Second
)

// Prober checks an instance once. [probe.Prober] implements it.
type Prober interface {
	Probe(ctx context.Context, t probe.Target) probe.Result
}

// SchedulerConfig configures a [Scheduler].
type SchedulerConfig struct {
	Prober Prober

	// Report receives the result of each run. The next run of the same check starts after Report
	// has returned.
	Report func(ctx context.Context, r Run)

	// Assigned reports whether this node checks an instance. It must not call the scheduler. Call
	// [Scheduler.reassign] when its results change. Nil means that this node checks all instances.
	Assigned func(service, id string) bool

	// Default is the check of instances that define none. It must have no name.
	// Nil means that such instances are not checked.
	Default *registry.Check
}

// Instance has the fields of a [registry.Instance] that checks need. A whole decoded instance would
// take several times as much memory as its encoded form in the state.
type Instance struct {
	Service, ID string
	Address     string
	Port        int
	Identity    bool
	Incarnation uint64
	Expired     bool
	Maintenance bool
	Reported    registry.Report
	Checks      []registry.Check
}

// target returns what the prober needs to run a check.
func (i *Instance) target(c *registry.Check) probe.Target {
	t := probe.Target{Address: i.Address, Port: i.Port, Check: *c}
	// The instance serves mutual TLS only at its own port, so a check of another port runs without
	// the identity.
	if i.Identity && cmp.Or(c.Port, i.Port) == i.Port {
		t.Identity = i.Service
	}
	if c.Consul != nil {
		t.Address = cmp.Or(c.Consul.Address, i.Address)
		t.ServerName = c.Consul.ServerName
		t.DisableRedirects = c.Consul.DisableRedirects
	}
	return t
}

// TargetOf returns what a prober would get for a check of an instance.
func TargetOf(i *registry.Instance, c registry.Check) probe.Target {
	instance := Instance{Service: i.Service, Address: i.Address, Port: i.Port, Identity: i.Identity}
	return instance.target(&c)
}

// Run is the result of one run of a check.
type Run struct {
	Instance Instance
	Check    registry.Check // with the status and output that the registry shows
	Result   probe.Result

	// Status is the status that the check should have, after the thresholds of the check were
	// applied.
	Status registry.Status

	// PassingFor is the time since the last failure.
	// It is 0 if this run failed or is the first run that passed.
	PassingFor time.Duration

	// RefreshDue is true for one run in 20 s at most.
	// Such a run may replace the output without a change of the status.
	RefreshDue bool

	task         *task
	ended        time.Time
	firstTimeout time.Time // becomes the task's firstTimeout if no node gets a response in this run
}

// Scheduler runs the checks of all instances that are assigned to this node.
//
// Each check runs at a fixed time within its interval, which depends only on its name. This spreads
// the checks evenly, and a restart does not change the rate. All methods are safe for concurrent
// use.
type Scheduler struct {
	config     SchedulerConfig
	fast, slow chan struct{} // one element for each running check
	due        chan *task    // passes a task to an idle goroutine; see [Scheduler.work]
	waiting    atomic.Int64  // how many checks are due, and wait until fewer checks are running
	limit      rateLimit

	mu        sync.Mutex
	instances map[instanceKey]*scheduledInstance // only instances that have checks
	execute   func(*task)                        // nil unless Run is running
	running   sync.WaitGroup
	nextNew   time.Time // when the next new check may run
}

type instanceKey struct{ service, id string }

type scheduledInstance struct {
	instance  Instance
	tasks     []*task   // empty if the instance is assigned to another node
	responded time.Time // when one of the tasks last got a response
}

// task is one check of one instance. Its fields are guarded by Scheduler.mu.
type task struct {
	owner   *scheduledInstance
	target  probe.Target
	offset  time.Duration // when the check runs within its interval
	timer   *time.Timer   // nil until a run has to wait
	removed bool
	results thresholdCounter
	slow    bool // the last run was slow
	runs    uint64

	refreshed    time.Time // the time of the last run with [Run.RefreshDue]
	firstTimeout time.Time // when the first run of the current series of timeouts ended; zero after a response

	granted    []netip.AddrPort // the addresses for which the next run has already waited in the rate limit
	cancelWait func()           // nil unless the check has ever waited in the rate limit
}

// NewScheduler returns a scheduler without checks.
func NewScheduler(c SchedulerConfig) *Scheduler {
	return &Scheduler{
		config:    c,
		fast:      make(chan struct{}, maxRunning),
		slow:      make(chan struct{}, maxRunning),
		due:       make(chan *task),
		instances: map[instanceKey]*scheduledInstance{},
	}
}

// Run runs the checks until ctx ends. It returns when no check is running any more.
func (s *Scheduler) Run(ctx context.Context) {
	s.mu.Lock()
	s.execute = func(t *task) { s.work(ctx, t) }
	for _, i := range s.instances {
		for _, t := range i.tasks {
			s.start(t, false)
		}
	}
	s.mu.Unlock()

	<-ctx.Done()
	s.mu.Lock()
	s.execute = nil
	for _, i := range s.instances {
		i.stop()
	}
	s.mu.Unlock()
	s.running.Wait()
}

// Applied updates the checks after changes of the registry.
// The caller must pass every change, in order.
func (s *Scheduler) Applied(changes iter.Seq[operation.Change]) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range changes {
		if c.New != nil {
			s.update(c.New)
		} else {
			s.remove(instanceKey{service: c.Old.Service, id: c.Old.ID})
		}
	}
}

// Replaced updates the checks after the registry has replaced its whole state.
func (s *Scheduler) Replaced(state *catalog.State) {
	s.SetInstances(func(yield func(*registry.Instance) bool) {
		for service := range state.Services() {
			if service.Checked() == 0 && s.config.Default == nil {
				continue
			}
			for i := range service.Instances() {
				if !yield(i) {
					return
				}
			}
		}
	})
}

// SetInstances replaces all instances. Checks that have not changed continue.
func (s *Scheduler) SetInstances(all iter.Seq[*registry.Instance]) {
	s.mu.Lock()
	defer s.mu.Unlock()
	removed := maps.Clone(s.instances)
	for i := range all {
		delete(removed, instanceKey{service: i.Service, id: i.ID})
		s.update(i)
	}
	for k := range removed {
		s.remove(k)
	}
}

// reassign asks [SchedulerConfig.Assigned] again for every instance.
func (s *Scheduler) reassign() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, i := range s.instances {
		s.updateTasks(i)
	}
}

// Stats counts the checks that are assigned to this node.
type Stats struct {
	Assigned int
	Running  int
	Waiting  int // due, but too many others are running
}

// Stats returns the current counts.
func (s *Scheduler) Stats() Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	stats := Stats{Running: len(s.fast) + len(s.slow), Waiting: int(s.waiting.Load())}
	for _, i := range s.instances {
		stats.Assigned += len(i.tasks)
	}
	return stats
}

func (s *Scheduler) update(i *registry.Instance) {
	k := instanceKey{service: i.Service, id: i.ID}
	if s.config.Default == nil && !slices.ContainsFunc(i.Checks, registry.Check.IsProbe) {
		s.remove(k)
		return
	}

	owner := s.instances[k]
	newIncarnation := owner == nil || owner.instance.Incarnation != i.Incarnation
	if owner == nil {
		owner = &scheduledInstance{}
		s.instances[k] = owner
	}
	if newIncarnation && owner.instance.Expired {
		// Another process has registered after the lease expired.
		// The registry has dropped the old results, so the checks begin again.
		owner.stop()
	}

	owner.instance = Instance{
		Service:     i.Service,
		ID:          i.ID,
		Address:     i.Address,
		Port:        i.Port,
		Identity:    i.Identity,
		Incarnation: i.Incarnation,
		Expired:     i.Expired,
		Maintenance: i.Maintenance.Enabled,
		Reported:    i.Reported,
		Checks:      i.Checks,
	}
	if newIncarnation {
		s.updateTasks(owner)
	}
}

func (s *Scheduler) remove(k instanceKey) {
	if owner := s.instances[k]; owner != nil {
		delete(s.instances, k)
		owner.stop()
	}
}

func (i *scheduledInstance) stop() {
	for _, t := range i.tasks {
		t.stop()
	}
	i.tasks = nil
}

// updateTasks starts and stops tasks as the instance requires.
// Tasks whose check has not changed continue.
func (s *Scheduler) updateTasks(owner *scheduledInstance) {
	i := &owner.instance
	var checks []registry.Check
	switch {
	case s.config.Assigned != nil && !s.config.Assigned(i.Service, i.ID):
		// Another node runs the checks.
	case len(i.Checks) > 0:
		checks = i.Checks
	case s.config.Default != nil:
		checks = []registry.Check{*s.config.Default}
	}

	before := owner.tasks
	owner.tasks = nil
	for _, c := range checks {
		if !c.IsProbe() {
			continue
		}
		to := i.target(&c)
		n := slices.IndexFunc(before, func(t *task) bool {
			sameEndpoint := t.target.Address == to.Address && t.target.Port == to.Port
			sameIdentity := t.target.Identity == to.Identity
			return sameEndpoint && sameIdentity && t.target.Check.SameDefinition(c)
		})
		if n >= 0 {
			owner.tasks = append(owner.tasks, before[n])
			before = slices.Delete(before, n, n+1)
			continue
		}

		t := newTask(owner, c)
		owner.tasks = append(owner.tasks, t)
		changed := slices.ContainsFunc(before, func(t *task) bool { return t.target.Check.Name == c.Name })
		s.start(t, changed)
	}

	for _, t := range before {
		t.stop()
	}
}

func newTask(owner *scheduledInstance, c registry.Check) *task {
	i := &owner.instance
	hash := xxhash.Sum64String(i.Service + "\x00" + i.ID + "\x00" + c.Name)
	steps := max(uint64(time.Duration(c.Interval)/timerGranularity), 1)
	return &task{
		owner:  owner,
		target: i.target(&c),
		offset: time.Duration(hash%steps) * timerGranularity,
		runs:   (hash >> 32) % runsPerConnection, // Instances that registered together do not reconnect together.
	}
}

// start schedules the first run of a task. The check runs as soon as possible if it has changed or
// has no status.
func (s *Scheduler) start(t *task, changed bool) {
	if s.execute == nil {
		return
	}
	now := time.Now()
	first := t.next(now)
	if changed || t.shown().Status == registry.Unknown {
		if s.nextNew.Before(now) {
			s.nextNew = now
		}
		if s.nextNew.Before(first) {
			first = s.nextNew
			s.nextNew = s.nextNew.Add(newCheckInterval)
		}
	}
	s.runAt(t, first)
}

// runAt schedules the next run of a task. The caller holds the lock.
func (s *Scheduler) runAt(t *task, when time.Time) {
	wait := time.Until(when)
	if t.timer == nil {
		t.timer = time.AfterFunc(wait, func() { s.dispatch(t) })
	} else {
		t.timer.Reset(wait)
	}
}

// dispatch runs a task that is due, unless it was removed or the scheduler has stopped.
func (s *Scheduler) dispatch(t *task) {
	s.mu.Lock()
	execute := s.execute
	if execute == nil || t.removed {
		s.mu.Unlock()
		return
	}
	s.running.Add(1)
	s.mu.Unlock()
	defer s.running.Done()
	execute(t)
}

// work runs a check, or passes it to a goroutine that has just finished another check. The stack of
// such a goroutine has already grown, which saves a tenth of the CPU time of an HTTP check.
func (s *Scheduler) work(ctx context.Context, t *task) {
	select {
	case s.due <- t:
		return
	default:
	}
	for {
		s.run(ctx, t)
		select {
		case t = <-s.due:
		case <-time.After(workerIdleTime):
			return
		case <-ctx.Done():
			return
		}
	}
}

// run runs a check once and schedules the next run.
func (s *Scheduler) run(ctx context.Context, t *task) {
	s.mu.Lock()
	t.runs++
	target := t.target
	target.Close = t.runs%runsPerConnection == 0
	granted := t.granted
	t.granted = nil
	slots := s.fast
	// A check that the rate limit has delayed counts as slow, because thousands of delayed checks
	// of one address may all turn out to be slow.
	if t.slow || granted != nil {
		slots = s.slow
	}
	s.mu.Unlock()

	s.waiting.Add(1)
	select {
	case slots <- struct{}{}:
		defer func() { <-slots }()
	case <-ctx.Done():
	}
	s.waiting.Add(-1)

	start := time.Now()
	result, busy := s.limit.probe(ctx, s.config.Prober, target, granted)
	if ctx.Err() != nil {
		return
	}
	if busy != nil {
		s.delay(t, *busy, granted)
		return
	}
	if r, ok := s.record(t, start, result); ok {
		s.config.Report(ctx, r)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if !t.removed && s.execute != nil {
		// A run that was late by less than half an interval does not delay the next run.
		halfInterval := time.Duration(t.target.Check.Interval) / 2
		s.runAt(t, t.next(start.Add(halfInterval)))
	}
}

// delay runs a check again when the rate limit of an address allows it.
func (s *Scheduler) delay(t *task, busy netip.AddrPort, granted []netip.AddrPort) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t.removed {
		return
	}
	t.granted = append(slices.Clip(granted), busy)
	t.cancelWait = s.limit.wait(busy, t.owner.instance.Service, func() { s.dispatch(t) })
}

// record counts a result. It returns false if the task was removed in the meantime.
func (s *Scheduler) record(t *task, start time.Time, result probe.Result) (Run, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t.removed {
		return Run{}, false
	}

	now := time.Now()
	t.slow = now.Sub(start) > slowCheck
	t.results.add(result.Outcome, now)
	r := Run{
		Instance:     t.owner.instance,
		Check:        t.shown(),
		Result:       result,
		task:         t,
		ended:        now,
		firstTimeout: cmp.Or(t.firstTimeout, now),
	}
	r.Status = t.results.status(&r.Check)
	if result.Outcome == probe.Forbidden {
		// No later run would correct the status, so the check starts over.
		t.results = thresholdCounter{}
		r.Status = registry.Unknown
	}

	// A flapping check is not steady, so it keeps the output that explains its damping.
	steady := now.Sub(t.results.goodSince) >= refreshInterval
	mayRefresh := steady && now.Sub(t.refreshed) >= refreshInterval
	if mayRefresh && result.Output != r.Check.Output {
		r.RefreshDue = true
		t.refreshed = now
	}
	if t.results.good > 0 {
		r.PassingFor = now.Sub(t.results.goodSince)
	}
	return r, true
}

func (t *task) stop() {
	t.removed = true
	if t.timer != nil {
		t.timer.Stop()
	}
	if t.cancelWait != nil {
		t.cancelWait()
	}
}

// next returns the first regular time of the check that is not before from.
func (t *task) next(from time.Time) time.Time {
	interval := max(time.Duration(t.target.Check.Interval), timerGranularity)
	wait := (t.offset - time.Duration(from.UnixNano())) % interval
	if wait < 0 {
		wait += interval
	}
	return from.Add(wait)
}

// shown returns the check as the registry shows it.
// The default check has the status that was reported for the instance.
func (t *task) shown() registry.Check {
	i := &t.owner.instance
	c := t.target.Check
	sameName := func(other registry.Check) bool { return other.Name == c.Name }
	if c.Name == "" {
		c.Status = i.Reported.Status
		c.Output = i.Reported.Output
	} else if n := slices.IndexFunc(i.Checks, sameName); n >= 0 {
		c = i.Checks[n]
	}
	c.Status = cmp.Or(c.Status, registry.Unknown)
	return c
}
