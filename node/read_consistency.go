package node

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/span"
)

const (
	// maxWait limits how long a read waits for an index or a change. Longer waits are shortened.
	maxWait = 10 * time.Minute

	// queryTimeout is how long a request to other nodes may take, for example to confirm a read
	// index.
	queryTimeout = 10 * time.Second

	// leaderContactWait is how long a new leader may take to contact this node, for example after
	// this node was paused.
	leaderContactWait = time.Second
)

// Consistency is what a read requires of the state.
// The zero value accepts any state after the node has caught up, but waits briefly for the writes
// that this node has acknowledged; see [Node.awaitOwnWrite].
type Consistency struct {
	// Linearizable requires a state that includes every write that was acknowledged before the
	// read.
	Linearizable bool

	// Latest asks for a state that includes what the leader has applied. The read waits at most a
	// second for that state, and then uses the state that this node has.
	Latest bool

	// MaxStale is the limit for [View.Age]. Nil means no limit.
	MaxStale *time.Duration

	MinIndex uint64        // The state must include this index.
	Wait     time.Duration // for MinIndex, at most 10 minutes
	Cluster  string        // to which the caller's indexes belong; "" means any

	allowStaleStart bool // like [Config.AllowStaleStart], for one read
}

// Read waits for a state that satisfies c and returns it. The error is one of package fault, or
// ctx.Err(). With [fault.ErrTooStale] the view has its age, but no state. The view shows only what
// the caller may read.
func (n *Node) Read(ctx context.Context, caller Caller, c Consistency) (View, error) {
	confirmedAt, err := n.waitForConsistency(ctx, caller, c)
	if err != nil {
		return View{}, err
	}
	return n.view(caller, c, confirmedAt)
}

// CheckCluster returns an error if a request is meant for another cluster than this node's; ""
// means any. A node without a cluster refuses too, because it may join a different cluster before
// it responds.
func (n *Node) CheckCluster(expected string) error {
	switch ours := n.ClusterID(); {
	case expected == "" || expected == ours:
		return nil
	case ours == "":
		return fmt.Errorf("%w: request is for cluster %q, but this node has not joined a cluster yet",
			fault.ErrNotReady, expected)
	default:
		return fmt.Errorf("%w: request is for cluster %q, but this node belongs to cluster %q",
			fault.ErrConflict, expected, ours)
	}
}

// freshness returns how old the state may be, and whether this node may serve it.
func (n *Node) freshness() (age time.Duration, ready bool) {
	if age, known := n.log.Age(); known {
		return age, true
	}
	canCatchUp := n.peers.Removed() == nil && n.log.Diverged() == nil
	return math.MaxInt64, n.config.AllowStaleStart && canCatchUp
}

// view returns the latest state, or an error if it is too old for c.
func (n *Node) view(caller Caller, c Consistency, confirmedAt time.Time) (View, error) {
	age, ready := n.freshness()
	if c.Linearizable { // The read index proves the age even if the node has just started.
		age = min(age, time.Since(confirmedAt))
	} else if !ready && !c.allowStaleStart {
		return View{}, n.notCaughtUp()
	}
	if c.MaxStale != nil && age > *c.MaxStale {
		return View{Age: age}, fmt.Errorf(
			"%w: this node's state may be up to %s old, exceeding the limit of %s%s; try another node",
			fault.ErrTooStale, age.Round(time.Millisecond), *c.MaxStale, n.lagReasonSuffix())
	}
	if err := n.machine.Healthy(); err != nil {
		return View{}, err
	}

	// The state is read after its age, so the state is at least as new as the age says.
	state := n.state()
	if err := n.checkCredentials(caller); err != nil {
		return View{}, n.refuse(caller, err)
	}
	return View{Age: age, state: state, node: n, caller: caller}, nil
}

// waitForConsistency waits until this node has applied what c requires. For a linearizable read, it
// returns the time at which it has requested the read index.
func (n *Node) waitForConsistency(
	ctx context.Context, caller Caller, c Consistency,
) (confirmedAt time.Time, err error) {
	acknowledged := n.acknowledged.Load() // Later writes must not prolong the wait.
	ours := n.ClusterID()
	bothKnown := c.Cluster != "" && ours != ""
	if bothKnown && c.Cluster != ours {
		return confirmedAt, fmt.Errorf("%w: index is from cluster %q, but this node belongs to cluster %q; "+
			"start over without an index", fault.ErrConflict, c.Cluster, ours)
	}
	if err := n.machine.Healthy(); err != nil {
		return confirmedAt, err
	}
	if err := n.waitForMinIndex(ctx, caller, c); err != nil {
		return confirmedAt, err
	}
	if c.Linearizable {
		confirmedAt = time.Now()
		return confirmedAt, n.waitForReadIndex(ctx)
	}
	if c.Latest && n.HasLeader() {
		n.tryCatchUp(ctx)
	}
	n.awaitOwnWrite(ctx, acknowledged)
	return confirmedAt, nil
}

// tryCatchUp waits until this node has applied what the leader has, but not for long.
// It returns no error, because [View.Age] tells the caller how old the state is.
func (n *Node) tryCatchUp(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, leaderContactWait)
	defer cancel()
	if index, err := n.log.LeaderIndex(ctx); err == nil {
		_ = n.machine.WaitForIndex(ctx, index)
	}
}

func (n *Node) waitForMinIndex(ctx context.Context, caller Caller, c Consistency) error {
	if n.Applied() >= c.MinIndex {
		return nil
	}
	if _, ready := n.freshness(); !ready && !c.Linearizable {
		return n.notCaughtUp() // The caller gets the index sooner from another node.
	}
	ctx, cancel := n.untilRevoked(ctx, caller)
	defer cancel()
	wait := min(c.Wait, maxWait)
	return n.waitForIndex(ctx, c.MinIndex, wait, func() error {
		return fmt.Errorf("%w: this node is at index %d and did not reach index %d within %s%s",
			fault.ErrIndexNotReached, n.Applied(), c.MinIndex, wait, n.lagReasonSuffix())
	})
}

// waitForReadIndex waits until this node has applied every write that was acknowledged before.
func (n *Node) waitForReadIndex(ctx context.Context) (err error) {
	ctx, s := span.Child(ctx, "read index")
	defer func() { span.End(s, api.Failure(err)) }()
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	index, err := n.log.ReadIndex(ctx)
	if err != nil {
		return err
	}
	if n.log.FollowError() != nil {
		// There is a leader, but its writes do not reach this node. Wait only briefly for that to
		// change, because another node can respond sooner.
		if err := n.waitForIndex(ctx, index, leaderContactWait, n.log.FollowError); err != nil {
			return err
		}
	}
	return n.waitForIndex(ctx, index, queryTimeout, func() error {
		return fmt.Errorf("%w: the cluster has committed index %d, but this node was still at index %d after %s%s",
			fault.ErrTimeout, index, n.Applied(), queryTimeout, n.lagReasonSuffix())
	})
}

// waitForIndex waits until this node has applied an index or the shutdown begins.
// It returns the error of onTimeout after the timeout.
func (n *Node) waitForIndex(
	ctx context.Context, index uint64, timeout time.Duration, onTimeout func() error,
) (err error) {
	if n.Applied() >= index {
		return nil
	}
	ctx, s := span.Child(ctx, "wait for index")
	defer func() { span.End(s, api.Failure(err)) }()
	ctx, cancel := n.untilShutdown(ctx)
	defer cancel()
	limited, cancelLimited := context.WithTimeout(ctx, timeout)
	defer cancelLimited()

	err = n.machine.WaitForIndex(limited, index)
	if err == nil {
		return nil
	}
	if errors.Is(limited.Err(), context.DeadlineExceeded) {
		return onTimeout()
	}
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	return err
}

func (n *Node) notCaughtUp() error {
	if err := n.log.Diverged(); err != nil {
		return err
	}
	return fmt.Errorf(
		"%w: this node has not caught up with the cluster since it started%s; retry shortly or try another node",
		fault.ErrNotReady, n.lagReasonSuffix())
}

// lagReasonSuffix returns the reason why the state is old, as a suffix for an error message, or ""
// if no reason is known.
func (n *Node) lagReasonSuffix() string {
	if err := n.log.FollowError(); err != nil {
		return ": " + err.Error()
	}
	return ""
}
