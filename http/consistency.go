package http

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	nethttp "net/http"
	"strconv"
	"time"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/store/catalog"
)

const (
	defaultWait = 5 * time.Second  // for min_index
	defaultPoll = 30 * time.Second // for a change after index
	maxWait     = 10 * time.Minute // longer waits are shortened to this

	// commitIndexInterval is how often the leader is asked for the end of the log while a client waits for an unknown index.
	commitIndexInterval = 250 * time.Millisecond
)

// consistency is what a read requires of the state. The zero value accepts any state after the node has caught up.
type consistency struct {
	linearizable bool
	bounded      bool // by maxStale
	maxStale     time.Duration
	minIndex     uint64
	wait         time.Duration // limit for minIndex
	cluster      string        // to which minIndex belongs; "" means any
}

// consistency takes the parameters for the consistency of a read.
func (p *params) consistency() consistency {
	c := p.minIndex()
	c.maxStale, c.bounded = p.duration(api.ParamMaxStale)
	if level, ok := p.text(api.ParamConsistency); ok {
		c.linearizable = level == api.Linearizable
		if !c.linearizable {
			p.fail(api.ParamConsistency, "must be %s, not %q", api.Linearizable, level)
		}
	}
	return c
}

// minIndex takes only the parameters for the minimum index.
func (p *params) minIndex() consistency {
	c := consistency{wait: defaultWait}
	c.cluster, _ = p.text(api.ParamCluster)
	var hasIndex bool
	c.minIndex, hasIndex = p.index(api.ParamMinIndex)
	if wait, ok := p.duration(api.ParamWait); ok {
		c.wait = min(wait, maxWait)
		if !hasIndex {
			p.fail(api.ParamWait, "is the time to wait for %s, which is missing", api.ParamMinIndex)
		}
	}
	return c
}

// readState waits for a state that satisfies c, returns it, and sets the headers that describe it.
func (h *handler) readState(w *response, r *nethttp.Request, c consistency) (*catalog.State, error) {
	confirmedAt, err := h.waitForConsistency(w, r, c)
	if err != nil {
		return nil, err
	}
	return h.currentState(w, c, confirmedAt)
}

// waitForConsistency waits until this node has applied what c requires. For a linearizable read, it returns when the read
// index was requested.
func (h *handler) waitForConsistency(w *response, r *nethttp.Request, c consistency) (confirmedAt time.Time, err error) {
	if ours := h.node.ClusterID(); c.cluster != "" && ours != "" && c.cluster != ours {
		return confirmedAt, fmt.Errorf("%w: the index belongs to cluster %q, and this node to cluster %q; "+
			"start again without an index", fault.ErrConflict, c.cluster, ours)
	}
	if err := h.node.Healthy(); err != nil {
		return confirmedAt, err
	}
	if err := h.waitForMinIndex(w, r, c); err != nil {
		return confirmedAt, err
	}
	if c.linearizable {
		confirmedAt = time.Now()
		err = h.waitForReadIndex(w, r)
	}
	return confirmedAt, err
}

func (h *handler) waitForMinIndex(w *response, r *nethttp.Request, c consistency) error {
	if h.node.State().Index() >= c.minIndex {
		return nil
	}
	if _, ready := h.node.Freshness(); !ready && !c.linearizable {
		return h.notCaughtUp() // Another node has the index sooner.
	}
	w.extendDeadline(c.wait)
	return h.waitForIndex(r.Context(), c.minIndex, c.wait, func() error {
		return fmt.Errorf("%w: this node has applied index %d, but not %d, after %s%s",
			fault.ErrIndexNotReached, h.node.State().Index(), c.minIndex, c.wait, h.whyBehind())
	})
}

func (h *handler) notCaughtUp() error {
	return fmt.Errorf("%w: this node has not caught up with the cluster since its start; ask another node, or retry soon%s",
		fault.ErrNotReady, h.whyBehind())
}

// whyBehind returns the end of an error about a state that is too old: the reason, if it is known.
func (h *handler) whyBehind() string {
	if err := h.node.Following(); err != nil {
		return ": " + err.Error()
	}
	return ""
}

// leaderContactWait is how long a new leader may take to contact this node, for example after this node was paused.
const leaderContactWait = time.Second

// waitForReadIndex waits until this node has applied every write that was acknowledged before.
func (h *handler) waitForReadIndex(w *response, r *nethttp.Request) error {
	w.extendDeadline(queryTimeout)
	ctx, cancel := context.WithTimeout(r.Context(), queryTimeout)
	defer cancel()
	index, err := h.node.ReadIndex(ctx)
	if err != nil {
		return err
	}
	if h.node.Following() != nil {
		// There is a leader, but its writes do not reach this node. If that lasts, another node can answer sooner.
		if err := h.waitForIndex(ctx, index, leaderContactWait, h.node.Following); err != nil {
			return err
		}
	}
	return h.waitForIndex(ctx, index, queryTimeout, func() error {
		return fmt.Errorf("%w: a quorum has confirmed index %d, but this node has applied only %d after %s%s",
			fault.ErrTimeout, index, h.node.State().Index(), queryTimeout, h.whyBehind())
	})
}

// waitForIndex waits until this node has applied an index or the server stops. It returns the error of onTimeout after the
// timeout.
func (h *handler) waitForIndex(ctx context.Context, index uint64, timeout time.Duration, onTimeout func() error) error {
	if h.node.State().Index() >= index {
		return nil
	}
	ctx, cancel := h.untilStop(ctx)
	defer cancel()
	limited, cancelLimited := context.WithTimeout(ctx, timeout)
	defer cancelLimited()
	switch err := h.node.WaitForIndex(limited, index); {
	case err == nil:
		return nil
	case errors.Is(limited.Err(), context.DeadlineExceeded):
		return onTimeout()
	default:
		return cmp.Or(context.Cause(ctx), err)
	}
}

// currentState returns the latest state, or an error if it is too old for c.
func (h *handler) currentState(w *response, c consistency, confirmedAt time.Time) (*catalog.State, error) {
	age, ready := h.node.Freshness()
	switch {
	case c.linearizable && ready:
		age = min(age, time.Since(confirmedAt))
	case c.linearizable: // The read index proves the age even if the node has just started.
		age = time.Since(confirmedAt)
	case !ready:
		return nil, h.notCaughtUp()
	}
	w.Header().Set(api.HeaderAge, strconv.FormatInt(age.Milliseconds(), 10))
	if c.bounded && age > c.maxStale {
		return nil, fmt.Errorf("%w: the state of this node may be %s old, and the limit is %s; ask another node%s",
			fault.ErrTooStale, age.Round(time.Millisecond), c.maxStale, h.whyBehind())
	}
	if err := h.node.Healthy(); err != nil {
		return nil, err
	}
	state := h.node.State() // after Freshness, so the state is at least as new as the age says
	w.setIndex(state.Index())
	return state, nil
}

// poll describes a long poll: the client waits for a change after an index.
type poll struct {
	enabled bool
	index   uint64
	timeout time.Duration
}

// pollAndConsistency takes the parameters of a long poll and of the consistency. They share the parameter for the time to
// wait.
func (p *params) pollAndConsistency() (consistency, poll) {
	change := poll{timeout: defaultPoll}
	if change.index, change.enabled = p.index(api.ParamIndex); !change.enabled {
		return p.consistency(), change
	}
	wait, hasWait := p.duration(api.ParamWait)
	c := p.consistency()
	if hasWait {
		change.timeout = min(wait, maxWait)
		c.wait = change.timeout
	}
	return c, change
}

// waitForChange waits until something has changed after an index that this node has applied, or until ctx ends.
type waitForChange func(ctx context.Context, index uint64) error

// pollState is like readState. In a long poll, it first waits for a change, or until the timeout.
func (h *handler) pollState(
	w *response, r *nethttp.Request, c consistency, p poll, wait waitForChange,
) (*catalog.State, error) {
	if !p.enabled {
		return h.readState(w, r, c)
	}
	confirmedAt, err := h.waitForConsistency(w, r, c)
	if err != nil {
		return nil, err
	}
	if _, err := h.currentState(w, c, confirmedAt); err != nil { // Report errors before the wait.
		return nil, err
	}
	if err := h.poll(w, r, p, wait); err != nil {
		return nil, err
	}
	return h.currentState(w, c, confirmedAt)
}

// poll waits for a change. A timeout is not an error.
func (h *handler) poll(w *response, r *nethttp.Request, p poll, wait waitForChange) error {
	timeout := p.timeout + rand.N(p.timeout/16+1) // The jitter spreads clients that have started at the same time.
	w.extendDeadline(timeout)
	ctx, cancel := h.untilStop(r.Context())
	defer cancel()
	limited, cancelLimited := context.WithTimeout(ctx, timeout)
	defer cancelLimited()

	foreign, err := h.isForeignIndex(limited, p.index)
	if err == nil && !foreign {
		err = wait(limited, p.index)
	}
	switch {
	case err == nil:
		return nil
	case context.Cause(ctx) != nil:
		return context.Cause(ctx)
	case errors.Is(limited.Err(), context.DeadlineExceeded) && errors.Is(err, limited.Err()):
		return nil
	default:
		return err
	}
}

// serviceChange waits until a service has changed after an index. If the service does not exist and the history does not
// reach back to the index, it counts as changed.
func (h *handler) serviceChange(name string) waitForChange {
	changed := func(state *catalog.State, index uint64) bool {
		service := cmp.Or(state.Service(name), state.Tombstone(name))
		if service == nil {
			return index < state.ChangeLogFloor()
		}
		return service.Index() > index
	}
	return func(ctx context.Context, index uint64) error {
		return waitFor(ctx, h.node.Subscribe(name), func() bool { return changed(h.node.State(), index) })
	}
}

// newTransition waits until a query includes a transition after an index.
func (h *handler) newTransition(q fsm.TransitionQuery) waitForChange {
	return func(ctx context.Context, index uint64) error {
		q.After, q.Limit = index, 1
		return waitFor(ctx, h.node.SubscribeAll(), func() bool {
			q.UpTo = h.node.State().Index()
			return len(h.node.Transitions(q).Transitions) > 0
		})
	}
}

// waitFor waits until a condition holds. It checks the condition after each change, and closes the subscription.
func waitFor(ctx context.Context, changes *catalog.Subscription, condition func() bool) error {
	defer changes.Close()
	for !condition() {
		select {
		case <-changes.C():
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

func (h *handler) anyChange(ctx context.Context, index uint64) error {
	return h.node.WaitForIndex(ctx, index+1)
}

// isForeignIndex reports whether an index that this node has not applied is beyond the end of the log, so it belongs to
// another cluster or to a history before a recovery. If the index belongs to this cluster, isForeignIndex returns after the
// node has applied it. Without a leader it waits for one.
//
// A wrong result does no harm: the client starts again with a full snapshot.
func (h *handler) isForeignIndex(ctx context.Context, index uint64) (bool, error) {
	logReached := false // in the previous round
	for h.node.State().Index() < index {
		maxCommit, err := h.query(ctx, h.node.MaxCommitIndex)
		if err == nil && maxCommit < index {
			return true, nil
		}
		if err == nil && logReached {
			// The log may end with entries of Raft itself. They change no state, so no client has received their index.
			if readIndex, err := h.query(ctx, h.node.ReadIndex); err == nil && readIndex < index {
				return true, nil
			}
		}
		logReached = err == nil
		pause, cancel := context.WithTimeout(ctx, commitIndexInterval)
		_ = h.node.WaitForIndex(pause, index)
		cancel()
		if ctx.Err() != nil {
			return false, ctx.Err()
		}
	}
	return false, nil
}

func (h *handler) query(ctx context.Context, f func(context.Context) (uint64, error)) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	return f(ctx)
}
