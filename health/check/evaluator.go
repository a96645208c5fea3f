package check

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/internal/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

const (
	// removalWindow is the time in which timeouts may take out at most a fifth of a group.
	removalWindow = time.Minute

	// An instance that its checks have taken out flapThreshold times within flapWindow is damped: it returns only after it has
	// passed its checks for minHold. The time doubles with each further failure, up to maxHold.
	flapThreshold = 3
	flapWindow    = 5 * time.Minute
	minHold       = 30 * time.Second
	maxHold       = 5 * time.Minute

	proposeTimeout = 5 * time.Second
)

// EvaluatorConfig connects an [Evaluator] to the state machine.
type EvaluatorConfig struct {
	// Term returns the term that this node leads, or an error if it is not the leader.
	Term func() (uint64, error)

	State func() *catalog.State

	// History returns the status changes of an instance up to an index, the latest first.
	History func(service, id string, upTo uint64) []*codec.Transition

	// Propose writes operations to the Raft log if this node still leads the term.
	Propose func(ctx context.Context, term uint64, ops []operation.Operation) ([]operation.Result, error)
}

// Evaluator decides on the leader which reported results change the registry.
type Evaluator struct {
	config EvaluatorConfig

	mu       sync.Mutex // held for a whole batch, so that the next one sees its effects
	term     uint64
	removals *removals // in this term

	changes, preserved, damped atomic.Uint64
}

// NewEvaluator returns an evaluator.
func NewEvaluator(c EvaluatorConfig) *Evaluator { return &Evaluator{config: c} }

// HandleReport answers [CallReport]. It returns after the changes were committed.
func (e *Evaluator) HandleReport(ctx context.Context, request []byte) ([]byte, error) {
	var results []Result
	if err := json.Unmarshal(request, &results); err != nil {
		return nil, fmt.Errorf("invalid report of check results: %w", err)
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	term, err := e.config.Term()
	if err != nil {
		return nil, err
	}
	if term != e.term {
		e.term, e.removals = term, newRemovals(e.config.History)
	}
	for len(results) > 0 {
		var ops []operation.Operation
		ops, results = e.evaluate(e.config.State(), time.Now(), results)
		if err := e.propose(ctx, term, ops); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

func (e *Evaluator) propose(ctx context.Context, term uint64, ops []operation.Operation) error {
	if len(ops) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	results, err := e.config.Propose(ctx, term, ops)
	for n, r := range results {
		if !r.Changed {
			continue
		}
		e.changes.Add(1)
		if update, ok := ops[n].(operation.UpdateCheck); ok && update.Preserved {
			e.preserved.Add(1)
		}
	}
	return err
}

// evaluate returns the operations that follow from results. A log entry can hold only one operation for each instance,
// so some results may be left for the next entry.
func (e *Evaluator) evaluate(
	state *catalog.State, now time.Time, results []Result,
) (ops []operation.Operation, rest []Result) {
	instances := map[instanceKey]bool{}
	for _, r := range results {
		i, err := state.Instance(r.Service, r.ID)
		if err != nil || i.Incarnation != r.Incarnation {
			continue // The instance has changed since the check ran.
		}
		n := slices.IndexFunc(i.Checks, func(c registry.Check) bool { return c.Name == r.Check })
		if n < 0 {
			continue
		}
		if instances[instanceKey{r.Service, r.ID}] {
			rest = append(rest, r)
			continue
		}
		c := &i.Checks[n]
		if stillPreserved := c.Preserved && r.TimedOut; r.Refresh && r.Status != c.Status && !stillPreserved {
			continue // The status has changed since the check ran, and no other node may have confirmed this result.
		}
		update := e.update(state, now, i, c, &r)
		if c.Preserved && update.Preserved && !r.Refresh {
			continue // At most the output has changed, which is not worth a log entry for each run.
		}
		if (registry.Report{Status: c.Status, Output: c.Output}) != update.Report || c.Preserved != update.Preserved {
			instances[instanceKey{r.Service, r.ID}] = true
			ops = append(ops, update)
		}
	}
	return ops, rest
}

// update returns the operation for a result: as reported, or restricted by the limits.
func (e *Evaluator) update(
	state *catalog.State, now time.Time, i *registry.Instance, c *registry.Check, r *Result,
) operation.UpdateCheck {
	update := operation.UpdateCheck{
		Service: r.Service, ID: r.ID, Incarnation: r.Incarnation, Check: r.Check,
		Report: registry.Report{Status: r.Status, Output: r.Output}, TimedOut: r.TimedOut,
		Cause: operation.Cause{Evidence: r.Output, SeenBy: r.SeenBy},
	}
	switch {
	case r.TimedOut && operation.ConditionOf(i) == operation.ConditionHealthy:
		if limit := e.removals.add(state, i, now); limit > 0 {
			update.Report = registry.Report{Status: registry.Warning, Output: fmt.Sprintf(
				"%s; the instance stays in discovery, because timeouts may take out only %d instances of its service and zone within %s",
				r.Output, limit, minutes(removalWindow))}
			update.TimedOut, update.Preserved = false, true
		}
	case c.Status == registry.Unhealthy && (r.Status == registry.Healthy || r.Status == registry.Warning):
		if hold := holdTime(e.config.History(i.Service, i.ID, state.Index())); r.PassingFor < hold {
			e.damped.Add(1)
			update.Report = registry.Report{Status: registry.Unhealthy, Output: fmt.Sprintf(
				"damped: the instance failed %d times or more within %s, and returns after it has passed its checks for %s",
				flapThreshold, minutes(flapWindow), minutes(hold))}
		}
	}
	update.Report = update.Report.Normalize()
	return update
}

// holdTime returns how long an instance must pass its checks before it returns, given its latest status changes.
func holdTime(history []*codec.Transition) time.Duration {
	failures := 0
	var last int64
	for _, t := range history {
		if t.To == operation.ConditionAbsent || t.Cause.Rule == operation.RuleRegistered && t.From != t.To {
			break // Another process has registered since.
		}
		byCheck := t.Cause.Rule == operation.RuleCheckFailed || t.Cause.Rule == operation.RuleCheckTimeout
		switch {
		case t.To != operation.ConditionUnhealthy:
			continue
		case !byCheck && failures == 0:
			return 0 // The latest removal was by a user or an expired lease.
		case !byCheck:
			continue
		case failures == 0:
			last = t.Time // Damping ends only when the instance recovers, even if that takes longer than the window.
		}
		if last-t.Time > int64(flapWindow) {
			break
		}
		failures++
	}
	if failures < flapThreshold {
		return 0
	}
	return min(minHold<<min(failures-flapThreshold, 10), maxHold)
}

// minutes formats a duration without trailing zeros: "5m" instead of "5m0s".
func minutes(d time.Duration) string {
	if s := d.String(); strings.HasSuffix(s, "m0s") {
		return strings.TrimSuffix(s, "0s")
	}
	return d.String()
}

// removals limits how many instances timeouts take out of a service and zone.
type removals struct {
	history func(service, id string, upTo uint64) []*codec.Transition
	loaded  map[string]bool // services whose history was read
	groups  map[removalGroup]*groupRemovals
}

type removalGroup struct{ service, zone string }

type groupRemovals struct {
	removed map[string]time.Time // by instance ID
	size    int                  // instances in discovery, and those in removed
	index   uint64               // of the state in which they were counted
}

func newRemovals(history func(service, id string, upTo uint64) []*codec.Transition) *removals {
	return &removals{history: history, loaded: map[string]bool{}, groups: map[removalGroup]*groupRemovals{}}
}

// add records that an instance is taken out. If that would exceed the limit, add returns the limit instead of 0.
func (r *removals) add(state *catalog.State, i *registry.Instance, now time.Time) (limit int) {
	r.load(state, i.Service, now)
	g := r.group(i)
	before := len(g.removed)
	maps.DeleteFunc(g.removed, func(_ string, at time.Time) bool { return now.Sub(at) >= removalWindow })
	removed := len(g.removed)
	if g.index != state.Index() || removed != before {
		g.size, g.index = 0, state.Index()
		for other := range state.Service(i.Service).Instances() {
			if _, wasRemoved := g.removed[other.ID]; other.Zone == i.Zone && (wasRemoved || other.Discoverable()) {
				g.size++
			}
		}
	}
	limit = max(g.size/5, 1)
	if _, again := g.removed[i.ID]; !again {
		removed++
	}
	if removed > limit {
		return limit
	}
	g.removed[i.ID] = now
	return 0
}

// load reads what earlier leaders have taken out of a service.
func (r *removals) load(state *catalog.State, service string, now time.Time) {
	if r.loaded[service] {
		return
	}
	r.loaded[service] = true
	for i := range state.Service(service).Instances() {
		for _, t := range r.history(service, i.ID, state.Index()) {
			if t.Cause.Rule == operation.RuleCheckTimeout && t.To == operation.ConditionUnhealthy {
				at := time.Unix(0, t.Time)
				if at.After(now) {
					at = now // The clock of the earlier leader was ahead.
				}
				r.group(i).removed[i.ID] = at
				break
			}
		}
	}
}

func (r *removals) group(i *registry.Instance) *groupRemovals {
	k := removalGroup{i.Service, i.Zone}
	if r.groups[k] == nil {
		r.groups[k] = &groupRemovals{removed: map[string]time.Time{}}
	}
	return r.groups[k]
}

// Changes returns how many checks changed while this node was the leader. Preserved returns how many of them stayed in
// discovery because of the limit for timeouts. Damped returns how many reports were rejected because of flapping.
func (e *Evaluator) Changes() uint64 { return e.changes.Load() }

// Preserved is described at [Evaluator.Changes].
func (e *Evaluator) Preserved() uint64 { return e.preserved.Load() }

// Damped is described at [Evaluator.Changes].
func (e *Evaluator) Damped() uint64 { return e.damped.Load() }
