package node

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/history"
)

// commitIndexInterval is how often the leader is asked for the end of the log while a caller waits
// for an unknown index.
const commitIndexInterval = 250 * time.Millisecond

// Poll is the change that a long poll waits for. If it names none, it waits for any write.
type Poll struct {
	After   uint64        // the index that the caller has
	Timeout time.Duration // at most 10 minutes; the node adds up to a sixteenth

	Service     string         // a change of [View.ServiceIndex]
	Transitions *history.Query // or a transition that this query includes
	AnyService  bool           // or a change of [View.ChangeIndex]
	Nothing     bool           // or only the timeout
}

// Wait is like [Node.Read], but first waits for a change. A timeout is not an error. Wait returns
// immediately if the index of the caller is not in the log of this cluster.
func (n *Node) Wait(ctx context.Context, caller Caller, c Consistency, p Poll) (View, error) {
	service := p.Service
	if p.Transitions != nil {
		caller = caller.withoutPublic()
		query := *p.Transitions
		query.Visible = n.visibleInHistory(caller)
		p.Transitions = &query
		service = query.Service
	}
	// Refuse before the wait. Otherwise the time of the refusal would tell when the service
	// changes.
	if err := n.authorizeFilter(caller, service); err != nil {
		return View{}, err
	}
	confirmedAt, err := n.waitForConsistency(ctx, caller, c)
	if err != nil {
		return View{}, err
	}
	view, err := n.view(caller, c, confirmedAt) // Report errors before the wait.
	if err != nil {
		return view, err
	}

	ctx, cancel := n.untilShutdown(ctx)
	defer cancel()
	ctx, release := n.untilRevoked(ctx, caller)
	defer release()
	if n.waitForChange(ctx, caller, p) != nil && ctx.Err() != nil {
		return View{}, context.Cause(ctx)
	}
	return n.view(caller, c, confirmedAt)
}

// waitForChange returns an error only after the timeout of the poll, or if ctx ends.
func (n *Node) waitForChange(ctx context.Context, caller Caller, p Poll) error {
	timeout := min(max(p.Timeout, 0), maxWait)
	timeout += rand.N(timeout/16 + 1) // The jitter spreads callers that have started at the same time.
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if foreign, err := n.isForeignIndex(ctx, p.After); foreign || err != nil {
		return err
	}
	latest := func() View { return View{state: n.state(), node: n, caller: caller} }
	switch {
	case p.Service != "":
		changed := func() bool {
			index, err := latest().ServiceIndex(p.Service)
			return err != nil || index > p.After
		}
		if p.Service == MembersService {
			return n.waitForMembers(ctx, changed)
		}
		return waitFor(ctx, n.machine.Catalog().Subscribe(p.Service), changed)
	case p.Transitions != nil:
		q := *p.Transitions
		q.UpTo = p.After
		q.Limit = 1
		return waitFor(ctx, n.machine.Catalog().SubscribeAll(), func() bool {
			// Each query begins where the previous one ended, so each transition is read once.
			q.After = q.UpTo
			q.UpTo = n.Applied()
			return len(n.machine.Records(q).Records) > 0
		})
	case p.AnyService:
		return waitFor(ctx, n.machine.Catalog().SubscribeAll(), func() bool { return latest().ChangeIndex() > p.After })
	case p.Nothing:
		<-ctx.Done()
		return ctx.Err()
	default:
		return n.machine.WaitForIndex(ctx, p.After+1)
	}
}

// waitFor waits until a condition holds. It checks the condition after each change, and closes the
// subscription.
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

// waitForMembers waits until a condition holds or the members change.
// It polls, because there is no subscription for changes of the members.
func (n *Node) waitForMembers(ctx context.Context, condition func() bool) error {
	for version := n.members().version; !condition() && n.members().version == version; {
		if !concurrent.Sleep(ctx, membersMaxAge) {
			return ctx.Err()
		}
	}
	return nil
}

// isForeignIndex reports whether an index that this node has not applied is beyond the end of the
// log, so it belongs to another cluster or to a history before a recovery. If the index belongs to
// this cluster, isForeignIndex returns after the node has applied it. Without a leader it waits for
// one.
//
// A wrong result does no harm: the client starts again with a full snapshot.
func (n *Node) isForeignIndex(ctx context.Context, index uint64) (bool, error) {
	logReached := false // The log of the leader had reached the index in the previous iteration.
	for n.Applied() < index {
		maxCommit, err := queryIndex(ctx, n.log.MaxCommitIndex)
		if err == nil && maxCommit < index {
			return true, nil
		}
		if err == nil && logReached {
			// The log may end with entries of Raft itself.
			// They change no state, so no client has received their index.
			if readIndex, err := queryIndex(ctx, n.log.ReadIndex); err == nil && readIndex < index {
				return true, nil
			}
		}
		logReached = err == nil
		pause, cancel := context.WithTimeout(ctx, commitIndexInterval)
		_ = n.machine.WaitForIndex(pause, index)
		cancel()
		if ctx.Err() != nil {
			return false, ctx.Err()
		}
	}
	return false, nil
}

// queryIndex asks the cluster for an index, and waits at most [queryTimeout].
func queryIndex(ctx context.Context, f func(context.Context) (uint64, error)) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	return f(ctx)
}
