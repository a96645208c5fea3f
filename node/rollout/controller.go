package rollout

import (
	"context"
	"errors"
	"iter"
	"log/slog"
	"sync"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/node/calls"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// pollInterval is how often the leader looks for new rollouts.
const pollInterval = 500 * time.Millisecond

// Config holds the dependencies of a [Controller].
type Config struct {
	State      func() *catalog.State
	LeaderTerm func() uint64 // 0 unless this node may decide as the leader
	Propose    fsm.Propose   // fails unless this node is the leader
	Calls      *calls.Monitor
	Logger     *slog.Logger
}

// Controller judges the running rollouts while its node is the leader. It must observe the state
// machine. All methods are safe for concurrent use.
type Controller struct {
	config Config

	mu   sync.Mutex
	runs map[string]*run // by service
}

// run is the evaluation of one rollout during one leadership term.
type run struct {
	service string
	version string
	id      uint64 // of the rollout
	term    uint64

	// The mutex of the controller guards these fields.
	crashes  crashDetector
	progress progress
}

// NewController returns a controller that does nothing until [Controller.Run].
func NewController(config Config) *Controller {
	return &Controller{config: config, runs: map[string]*run{}}
}

// Run starts a goroutine for each running rollout whenever this node is the leader. It returns when
// ctx is canceled and those goroutines have finished.
func (c *Controller) Run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	var lastTerm uint64
	var electedAt time.Time
	for concurrent.SleepAligned(ctx, pollInterval) {
		term := c.config.LeaderTerm()
		if term == 0 {
			continue
		}
		if term != lastTerm {
			lastTerm = term
			electedAt = time.Now()
		}
		for p := range c.config.State().Policies() {
			if p.Rollouts.Running() == nil {
				continue
			}
			if r := c.addRun(p, term, electedAt); r != nil {
				running.Go(func() { c.evaluate(ctx, r) })
			}
		}
	}
}

// addRun creates the run for the running rollout of a policy, or returns nil if it already has one.
func (c *Controller) addRun(p *registry.Policy, term uint64, electedAt time.Time) *run {
	c.mu.Lock()
	defer c.mu.Unlock()
	if r := c.runs[p.Service]; r != nil && r.isFor(p, term) {
		return nil
	}
	canary := p.Rollouts.Running()
	r := &run{service: p.Service, version: canary.Version, id: canary.ID, term: term, crashes: newCrashDetector()}
	r.crashes.onlyExitsUntil = electedAt.Add(registry.RolloutGracePeriod)
	c.runs[p.Service] = r
	return r
}

// isFor reports whether the run is for the running rollout of a policy, which can be nil.
func (r *run) isFor(p *registry.Policy, term uint64) bool {
	canary := p.RolloutRecords().Running()
	return canary != nil && canary.ID == r.id && term == r.term
}

func (c *Controller) removeRun(r *run) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.runs[r.service] == r {
		delete(c.runs, r.service)
	}
}

// evaluate takes a reading every [readInterval] and acts on it, until the rollout, the leadership
// term or ctx ends.
func (c *Controller) evaluate(ctx context.Context, r *run) {
	defer c.removeRun(r)
	var j judge
	counters := c.config.Calls.NewReader()
	// The first result is discarded: after a leader change, it has old tries, and this leader does
	// not know at which shares or during which outages they were made.
	counters.Tries(ctx, r.service, r.id)
	for concurrent.Sleep(ctx, readInterval) {
		increases, isComplete := counters.Tries(ctx, r.service, r.id)
		state := c.config.State()
		p := state.Policy(r.service)
		if !r.isFor(p, c.config.LeaderTerm()) {
			return
		}

		next := reading{isComplete: isComplete}
		next.addTries(p.Rollouts, increases)
		next.addInstances(p.Rollouts, state.Versions(r.service), c.takeCrashes(r))
		j.duration = p.RolloutDuration()
		j.add(next)

		isCapped := p.Rollouts.Running().Cap > 0
		if v := j.decide(); v.endsRollout() {
			c.commit(ctx, r, fsm.DecideRollout{State: v.state, Reason: v.reason})
		} else if wantsCap := j.wantsCap(isCapped); wantsCap != isCapped {
			c.commit(ctx, r, fsm.DecideRollout{State: registry.RolloutRunning, Capped: wantsCap})
		}
		c.publish(r, j.progress()) // only now, so that a rollout with a verdict never shows an obstacle
	}
}

// commit writes a decision about the rollout of a run to the log. A failed write is not retried,
// because the next reading leads to a new decision.
func (c *Controller) commit(ctx context.Context, r *run, d fsm.DecideRollout) {
	ctx, cancel := context.WithTimeout(ctx, readInterval)
	defer cancel()
	d.Service = r.service
	d.ID = r.id
	_, err := c.config.Propose(ctx, d)
	if errors.Is(err, fault.ErrNodeTooOld) && d.State != registry.RolloutRunning {
		// Until all nodes are upgraded, this is the only verdict on a canary that callers can't use.
		d.State = registry.RolloutRolledBack
		d.Reason.Code = registry.RolloutReasonUnhealthy
		_, err = c.config.Propose(ctx, d)
	}
	log := c.config.Logger.With("service", r.service, "version", r.version)
	if err != nil {
		log.InfoContext(ctx, "failed to commit rollout decision", "error", err)
	} else if d.State != registry.RolloutRunning {
		log.InfoContext(ctx, "rollout ended", "state", d.State, "reason", d.Reason.Code)
	}
}

func (c *Controller) takeCrashes(r *run) map[string]bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return r.crashes.take()
}

// Applied implements [fsm.Observer]. It looks for crashes in every change, because an instance can
// crash and come back between two readings.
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

// Replaced implements [fsm.Observer]. It has nothing to do, because each run reads the new state
// at its next reading.
func (*Controller) Replaced(*catalog.State) {}
