package check

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/musterhq/muster/cluster/rpc"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/history"
)

const proposeTimeout = 5 * time.Second

// EvaluatorConfig connects an [Evaluator] to the state machine.
type EvaluatorConfig struct {
	// Term returns the term that this node leads, or an error if it is not the leader.
	Term func() (uint64, error)

	State func() *catalog.State

	// History returns the status changes of an instance up to an index, the latest first.
	History func(service, id string, upTo uint64) []*history.Transition

	// Propose writes operations to the Raft log if this node still leads the term.
	Propose func(ctx context.Context, term uint64, ops []operation.Operation) ([]operation.Result, error)
}

// Evaluator decides on the leader which reported results change the registry.
type Evaluator struct {
	config EvaluatorConfig

	evaluating *semaphore.Weighted // held for a whole batch, so that the next batch sees its effects
	term       uint64
	removals   *removals // in this term

	changes, preserved, damped atomic.Uint64
}

// NewEvaluator returns an evaluator.
func NewEvaluator(c EvaluatorConfig) *Evaluator {
	return &Evaluator{config: c, evaluating: semaphore.NewWeighted(1)}
}

// HandleReport handles [CallReport]. It returns after the changes were committed.
func (e *Evaluator) HandleReport(ctx context.Context, results []Result) (none rpc.None, err error) {
	// The size is limited because each result can need a log entry of its own, and all other
	// reports wait meanwhile.
	if len(results) > maxBatch {
		return none, fmt.Errorf("report contains %d check results; at most %d are allowed", len(results), maxBatch)
	}
	if err := e.evaluating.Acquire(ctx, 1); err != nil {
		return none, err
	}
	defer e.evaluating.Release(1)

	term, err := e.config.Term()
	if err != nil {
		return none, err
	}
	if term != e.term {
		e.term = term
		e.removals = newRemovals(e.config.History)
	}

	for len(results) > 0 {
		var ops []operation.Operation
		ops, results = e.evaluate(e.config.State(), time.Now(), results)
		if err := e.propose(ctx, term, ops); err != nil {
			return none, err
		}
	}
	return none, nil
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

// evaluate returns the operations that follow from results. A log entry can contain only one
// operation for each instance, so some results may be left for the next entry.
func (e *Evaluator) evaluate(
	state *catalog.State, now time.Time, results []Result,
) (ops []operation.Operation, rest []Result) {
	hasOperation := map[instanceKey]bool{}
	for _, r := range results {
		i, err := state.Instance(r.Service, r.ID)
		if err != nil || i.Incarnation != r.Incarnation {
			continue // The instance has changed since the check ran.
		}
		c := i.Check(r.Check)
		if c == nil {
			continue
		}
		key := instanceKey{service: r.Service, id: r.ID}
		if hasOperation[key] {
			rest = append(rest, r)
			continue
		}

		stillPreserved := c.Preserved && r.timedOut()
		changesStatus := r.Status != c.Status && !stillPreserved
		if r.Refresh && changesStatus {
			continue // The status has changed since the check ran, and no other node may have confirmed this result.
		}

		update := e.update(state, now, i, c, &r)
		if update.Validate() != nil {
			continue // One invalid operation would make the whole proposal fail.
		}
		staysPreserved := c.Preserved && update.Preserved
		if staysPreserved && !r.Refresh {
			continue // At most the output has changed, which is not worth a log entry for each run.
		}
		if changesResult(&update, c) {
			hasOperation[key] = true
			ops = append(ops, update)
		}
	}
	return ops, rest
}

// changesResult reports whether an operation has another result than the stored check.
func changesResult(u *operation.UpdateCheck, c *registry.Check) bool {
	return u.Report != registry.Report{Status: c.Status, Output: c.Output} ||
		u.Reason != c.Reason ||
		u.HoldTime != c.HoldTime ||
		u.Preserved != c.Preserved
}

// update returns the operation for a result. It has the reported status, unless the instance is
// preserved or damped.
func (e *Evaluator) update(
	state *catalog.State, now time.Time, i *registry.Instance, c *registry.Check, r *Result,
) operation.UpdateCheck {
	report := registry.Report{Status: r.Status, Output: r.Output}.Normalize()
	update := operation.UpdateCheck{
		Service:     r.Service,
		ID:          r.ID,
		Incarnation: r.Incarnation,
		Check:       r.Check,
		Report:      report,
		Reason:      r.Reason,
		Cause:       operation.Cause{SeenBy: r.SeenBy},
	}

	passes := r.Status == registry.Healthy || r.Status == registry.Warning
	switch {
	case r.timedOut() && history.ConditionOf(i) == history.ConditionHealthy:
		if !e.removals.add(state, i, now, r.OthersRespond) {
			update.Report.Status = registry.Warning
			update.Preserved = true
		}
	case c.Status == registry.Unhealthy && passes:
		hold := holdTime(e.config.History(i.Service, i.ID, state.Index()))
		if r.PassingFor < hold {
			e.damped.Add(1)
			update.Report = registry.Report{Status: registry.Unhealthy}
			update.Reason = registry.ReasonDamped
			update.HoldTime = registry.Duration(hold)
		}
	}
	return update
}

// Changes returns how many checks changed while this node was the leader.
func (e *Evaluator) Changes() uint64 { return e.changes.Load() }

// Preserved returns how many of the changed checks stayed in discovery because of the limit for
// timeouts.
func (e *Evaluator) Preserved() uint64 { return e.preserved.Load() }

// Damped returns how many results were rejected because the instance was flapping.
func (e *Evaluator) Damped() uint64 { return e.damped.Load() }
