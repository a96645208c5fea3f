package rollout

import (
	"context"
	"iter"
	"log/slog"
	"sync"
	"time"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/node/calls"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/registry/operation"
	"github.com/musterhq/muster/store/catalog"
)

// pollInterval is how often the leader looks for new rollouts, and for their first instances.
const pollInterval = 500 * time.Millisecond

// Config has what a [Controller] needs of its node.
type Config struct {
	State      func() *catalog.State
	LeaderTerm func() uint64 // 0 unless this node may decide as the leader
	Propose    fsm.Propose   // fails unless this node is the leader
	Calls      *calls.Monitor
	Logger     *slog.Logger
}

// Controller runs the active rollouts while its node is the leader. It must observe the state
// machine. All methods are safe for concurrent use.
type Controller struct {
	config Config

	mu   sync.Mutex
	runs map[string]*run // by service
}

// run is the work of one leader on one rollout.
type run struct {
	service string
	id      uint64
	term    uint64
	rate    callRate // only for the goroutine of the run
	warning string   // likewise

	// The mutex of the controller guards these fields.
	crashes  crashDetector
	progress progress
}

// NewController returns a controller that does nothing until [Controller.Run].
func NewController(config Config) *Controller {
	return &Controller{config: config, runs: map[string]*run{}}
}

// Run returns when ctx has ended.
func (c *Controller) Run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	for concurrent.SleepAligned(ctx, pollInterval) {
		term := c.config.LeaderTerm()
		if term == 0 {
			continue
		}
		for p := range c.config.State().Policies() {
			if !p.Rollout.Active() {
				continue
			}
			if r := c.addRun(p, term); r != nil {
				running.Go(func() { c.lead(ctx, r) })
			}
		}
	}
}

// addRun returns nil if the rollout has a run already.
func (c *Controller) addRun(p *registry.Policy, term uint64) *run {
	c.mu.Lock()
	defer c.mu.Unlock()
	if r := c.runs[p.Service]; r != nil && r.isFor(p.Rollout, term) {
		return nil
	}
	r := &run{service: p.Service, id: p.Rollout.ID, term: term, crashes: newCrashDetector()}
	c.runs[p.Service] = r
	return r
}

func (r *run) isFor(rollout *registry.Rollout, term uint64) bool {
	return rollout.ID == r.id && term == r.term
}

func (c *Controller) removeRun(r *run) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.runs[r.service] == r {
		delete(c.runs, r.service)
	}
}

// policyOf returns the present policy of a run's service, or nil if the run is over.
func (c *Controller) policyOf(r *run) *registry.Policy {
	p := c.config.State().Policy(r.service)
	if !p.LatestRollout().Active() || !r.isFor(p.Rollout, c.config.LeaderTerm()) {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.runs[r.service] != r {
		return nil
	}
	return p
}

// lead returns when the rollout, the term or ctx has ended.
func (c *Controller) lead(ctx context.Context, r *run) {
	defer c.removeRun(r)
	for ctx.Err() == nil {
		p := c.policyOf(r)
		switch {
		case p == nil:
			return
		case p.Rollout.State == registry.RolloutWaiting:
			c.lookForInstance(ctx, r, p)
		default:
			c.runStep(ctx, r, p)
		}
	}
}

func (c *Controller) lookForInstance(ctx context.Context, r *run, p *registry.Policy) {
	c.takeCrashes(r) // Crashes count only once the version gets calls.
	d := decideWaiting(p.Rollout, c.config.State().Versions(r.service), ageOf(p.Rollout))
	if d.action == fsm.Wait {
		c.publish(r, progress{ID: r.id}, d.waitingFor)
	} else if c.commit(ctx, p, d, progress{}) {
		return
	}
	concurrent.Sleep(ctx, pollInterval)
}

// runStep returns when the step of a policy, the run or ctx has ended.
func (c *Controller) runStep(ctx context.Context, r *run, first *registry.Policy) {
	s := newStep(first)
	counters := c.config.Calls.NewReader()
	c.publish(r, r.progressOf(s), s.waitingFor())

	for concurrent.Sleep(ctx, readInterval) {
		p := c.policyOf(r)
		if p == nil || p.Rollout.Step != first.Rollout.Step {
			return
		}

		// The policy can change during a step, for example if another version gets 0.
		s.comparison.share = canaryShare(p)
		s.shareOfGroups = p.ManualSplit().Rest()
		next := new(reading)
		next.addTries(p, counters.Tries(ctx, r.service, first.ModifyIndex, p.ModifyIndex))
		next.addInstances(p, c.config.State().Versions(r.service), c.takeCrashes(r))
		s.add(next)
		r.rate.add(next)

		age := ageOf(p.Rollout)
		r.warning = s.warning(r.rate, age)
		if d := s.decide(age); d.action == fsm.Wait {
			c.publish(r, r.progressOf(s), d.waitingFor)
		} else if c.commit(ctx, p, d, r.progressOf(s)) {
			return
		}
	}
}

func (r *run) progressOf(s *step) progress {
	canary, rest := s.figures()
	return progress{ID: r.id, Step: s.rollout.Step, Canary: canary, Rest: rest, Warning: r.warning}
}

// ageOf uses the wall clock, so that elections do not extend a rollout.
func ageOf(r *registry.Rollout) time.Duration { return time.Since(r.StartedAt.Time()) }

// publish sets what [AddProgress] gets.
func (c *Controller) publish(r *run, seen progress, waitingFor string) {
	seen.WaitingFor = waitingFor
	c.mu.Lock()
	defer c.mu.Unlock()
	r.progress = seen
}

// commit writes a decision to the log, and reports whether that has succeeded.
func (c *Controller) commit(ctx context.Context, p *registry.Policy, d decision, seen progress) bool {
	ctx, cancel := context.WithTimeout(ctx, readInterval)
	defer cancel()
	result, err := c.config.Propose(ctx, fsm.DecideRollout{
		Service:     p.Service,
		PolicyIndex: p.ModifyIndex,
		Action:      d.action,
		Reason:      d.reason,
		Canary:      seen.Canary,
		Rest:        seen.Rest,
	})
	if err != nil { // The next reading decides again.
		c.config.Logger.Info("a decision about a rollout was not committed", "service", p.Service, "error", err)
		return false
	}
	if next := result.Policy.Rollout; !next.Active() {
		c.config.Logger.Info("a rollout has ended",
			"service", p.Service, "version", next.Version, "state", next.State, "reason", next.Reason.Code)
	}
	return true
}

func (c *Controller) takeCrashes(r *run) map[string]bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return r.crashes.take()
}

// Applied implements [fsm.Observer]. An instance can crash and return between two readings.
func (c *Controller) Applied(changes iter.Seq[operation.Change]) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.runs) == 0 {
		return
	}
	for change := range changes {
		if r := c.runs[change.Instance().Service]; r != nil {
			r.crashes.observe(change)
		}
	}
}

// Replaced implements [fsm.Observer]. The rollouts of a restored state repeat their steps.
func (c *Controller) Replaced(*catalog.State) {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.runs)
}
