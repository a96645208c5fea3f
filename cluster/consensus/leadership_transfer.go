package consensus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sync/semaphore"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster/consensus/workaround"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/cluster/rpc"
)

const callTransfer rpc.Method[string, string] = "transfer-leadership" // see [Node.RequestTransfer]

// transfers is the state of the transfers of this node's leadership.
type transfers struct {
	running *semaphore.Weighted // held during a transfer
	lock    *transferLock
	last    atomic.Pointer[peer.Transfer] // see [peer.RaftStatus]
}

func (n *Node) initTransfers() {
	n.transfers.running = semaphore.NewWeighted(1)
	n.transfers.lock = newTransferLock()
	callTransfer.Handle(n.peers, n.handleTransfer)
}

// RequestTransfer transfers the leadership to the voter with a Raft id, and returns the name of the
// new leader. If the id is "", it chooses any other voter. It can be called on any node. The error
// is [fault.ErrNodeNotFound], [fault.ErrConflict] if the node can't become the leader, or an error
// of [Node.CallLeader].
func (n *Node) RequestTransfer(ctx context.Context, to string) (leader string, err error) {
	return callTransfer.Send(ctx, n.CallLeaderIdempotent, to)
}

func (n *Node) handleTransfer(ctx context.Context, to string) (leader string, err error) {
	const reason = "requested by an operator"
	if to == "" {
		return n.TransferToAny(ctx, reason)
	}
	return n.peers.NameOf(to), n.transferToVoter(ctx, to, reason)
}

// TransferToAny transfers the leadership of this node to another voter, and returns the name of
// that voter. The reason appears in the events of the cluster. The error is [fault.ErrNotLeader],
// [fault.ErrConflict] or [fault.ErrTimeout].
func (n *Node) TransferToAny(ctx context.Context, reason string) (leader string, err error) {
	return n.transferLeadership(ctx, n.transferCandidates(n.peers.View()), reason)
}

func (n *Node) transferToVoter(ctx context.Context, raftID, reason string) error {
	m, err := n.peers.Member(raftID)
	switch {
	case !n.IsLeader():
		return fault.ErrNotLeader
	case err != nil || raftID == n.id:
		return err
	case !m.Voter:
		return fmt.Errorf("%w: node %q is not a voter and cannot become leader",
			fault.ErrConflict, n.peers.NameOf(raftID))
	}
	_, err = n.transferLeadership(ctx, peer.View{{Member: m}}, reason)
	return err
}

// transferCandidates returns the other voters that run. Those that are healthy and can lead come
// first. Within each of the two groups, the longest log comes first, because that voter can take
// over soonest.
func (n *Node) transferCandidates(members peer.View) peer.View {
	others := members.Filter(func(e peer.Entry) bool {
		isOtherVoter := e.Voter && e.RaftID != n.id
		runs := !e.Unreachable() && !e.Status.Stopping
		return isOtherVoter && runs
	})
	slices.SortStableFunc(others, func(a, b peer.Entry) int {
		return cmp.Compare(b.Status.LastIndex, a.Status.LastIndex)
	})

	health := members.Health()
	isPreferred := func(e peer.Entry) bool { return health[e.RaftID].State == api.NodeHealthy && e.Status.CanLead }
	preferred := others.Filter(isPreferred)
	return append(preferred, slices.DeleteFunc(others, isPreferred)...)
}

// drainTimeout is how long a transfer waits for entries that are being replicated.
const drainTimeout = time.Second

// transferLeadership tries the candidates until one of them is the leader, and returns its name.
func (n *Node) transferLeadership(ctx context.Context, candidates peer.View, reason string) (leader string, err error) {
	if n.transfers.running.Acquire(ctx, 1) != nil {
		return "", fmt.Errorf("%w waiting for another leadership transfer to finish", fault.ErrTimeout)
	}
	defer n.transfers.running.Release(1)
	if !n.IsLeader() {
		return "", fault.ErrNotLeader
	}

	n.transfers.last.Store(&peer.Transfer{Term: n.Term(), Reason: reason})
	defer func() {
		if err != nil {
			n.transfers.last.Store(nil)
		}
	}()
	n.peers.Announce(ctx)

	start := time.Now()
	drain, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()
	n.transfers.lock.lock(drain)
	defer n.transfers.lock.unlock()

	err = fmt.Errorf("%w: no other voter is available", fault.ErrConflict)
	for _, e := range candidates {
		if !n.IsLeader() {
			return "", fault.ErrNotLeader
		}
		name := n.peers.NameOf(e.RaftID)
		s := raft.Server{ID: raft.ServerID(e.RaftID), Address: e.RaftAddress()}
		err = n.transport.TransferLeadership(ctx, n.rpcHeader(), s)
		if err == nil {
			err = n.awaitLeader(ctx, e.RaftID)
		}
		if errors.Is(err, raft.ErrNotLeader) {
			return "", fault.ErrNotLeader
		}
		if err == nil {
			n.log.Info("leadership transferred", "to", name, "took", time.Since(start).Round(time.Millisecond))
			return name, nil
		}
		if ctx.Err() != nil {
			return "", fmt.Errorf("%w transferring leadership to %q", fault.ErrTimeout, name)
		}
		err = fmt.Errorf("%w: failed to transfer leadership to %q: %w", fault.ErrConflict, name, err)
	}
	return "", err
}

// awaitLeader waits until this node knows that its successor was elected.
func (n *Node) awaitLeader(ctx context.Context, id string) error {
	timeout := time.After(n.Scaled(2 * workaround.ElectionTimeout))
	for {
		leader, changed := n.Leader()
		switch leader {
		case id:
			return nil
		case "", n.id:
		default:
			return fmt.Errorf("node %q was elected instead", n.peers.NameOf(leader))
		}
		select {
		case <-changed:
		case <-timeout:
			return errors.New("target node was not elected")
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// transferLock keeps new entries away from Raft during a transfer of the leadership, and lets the
// entries in progress finish. Otherwise Raft would report an entry as lost that the next leader may
// commit. An entry that is refused goes to the next leader.
type transferLock struct {
	locked    atomic.Bool
	appending *semaphore.Weighted // each entry holds 1
}

func newTransferLock() *transferLock {
	return &transferLock{appending: semaphore.NewWeighted(math.MaxInt64)}
}

// beginAppend reports whether an entry may be appended.
// The caller must then call endAppend when the entry has a result.
func (l *transferLock) beginAppend() bool {
	if !l.appending.TryAcquire(1) {
		return false
	}
	// This check must follow TryAcquire. Otherwise it could miss a concurrent call of lock.
	if l.locked.Load() {
		l.endAppend()
		return false
	}
	return true
}

func (l *transferLock) endAppend() { l.appending.Release(1) }

// lock waits until no entry is in progress, or ctx ends. The caller must call unlock afterwards.
func (l *transferLock) lock(ctx context.Context) {
	l.locked.Store(true)
	if l.appending.Acquire(ctx, math.MaxInt64) == nil {
		l.appending.Release(math.MaxInt64)
	}
}

func (l *transferLock) unlock() { l.locked.Store(false) }

// StepDown transfers the leadership to another voter, if this node is the leader. Call it before
// [Node.Stop], so that the cluster needs no election timeout.
func (n *Node) StepDown(ctx context.Context) {
	candidates := n.transferCandidates(n.peers.View())
	if !n.IsLeader() || len(candidates) == 0 {
		return
	}
	if _, err := n.transferLeadership(ctx, candidates, "node is shutting down"); err != nil {
		n.log.Warn("failed to transfer leadership", "error", err)
	}
}
