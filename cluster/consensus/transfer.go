package consensus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sync/semaphore"

	"github.com/musterhq/muster/cluster/consensus/workaround"
	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/fault"
)

// callTransfer asks the leader to transfer its leadership to the voter with a Raft id. If the request is empty, the leader
// chooses the voter and returns its name.
const callTransfer = "transfer-leadership"

// transferrer transfers the leadership of this node to another voter.
type transferrer struct {
	raft           *raftNode
	gossip         *gossip
	leadership     *leadership
	directory      *directory
	contactTracker *contactTracker
	transferLock   *transferLock
	log            *slog.Logger

	transferring   *semaphore.Weighted            // held during a transfer
	transferNotice atomic.Pointer[transferNotice] // the last transfer to this node
}

// TransferLeadership makes another voter the leader and returns its name. The parameter to is the name that [Member.Nodes]
// shows, or the Raft id of the voter; "" chooses one. It can be called on any node.
//
// The error is [fault.ErrNodeNotFound], or [fault.ErrConflict] if several nodes have the name or the node can't become the
// leader.
func (m *Member) TransferLeadership(ctx context.Context, to string) (leader string, err error) {
	var chosen api.Node
	if to != "" {
		if chosen, err = m.findNode(ctx, to); err != nil {
			return "", err
		}
	}
	response, err := m.CallLeaderIdempotent(ctx, callTransfer, []byte(chosen.RaftID))
	return cmp.Or(chosen.ID, string(response)), err
}

func (t *transferrer) handleTransfer(ctx context.Context, to []byte) ([]byte, error) {
	if !t.raft.isLeader() {
		return nil, fault.ErrNotLeader
	}
	const reason = "an operator has requested it"
	if len(to) == 0 {
		leader, err := t.transferLeadership(ctx, t.transferCandidates(), reason)
		return []byte(leader), err
	}
	return nil, t.transferToVoter(ctx, string(to), reason)
}

// StepDown transfers the leadership to another voter, if this node is the leader. Call it before [Member.Close], so that the
// cluster needs no election timeout.
func (t *transferrer) StepDown(ctx context.Context) {
	candidates := t.transferCandidates()
	if !t.raft.isLeader() || len(candidates) == 0 {
		return
	}
	if _, err := t.transferLeadership(ctx, candidates, "the node is stopping"); err != nil {
		t.log.Warn("the leadership could not be transferred", "error", err)
	}
}

func (t *transferrer) transferToVoter(ctx context.Context, raftID, reason string) error {
	s, ok := serverIn(t.raft.servers(), raft.ServerID(raftID))
	switch {
	case !t.raft.isLeader():
		return fault.ErrNotLeader
	case !ok:
		return unknownNodeError(raftID)
	case raftID == t.raft.id:
		return nil
	case s.Suffrage != raft.Voter:
		return fmt.Errorf("%w: node %q is not a voter and can't be the leader", fault.ErrConflict, t.directory.nameOf(raftID))
	}
	_, err := t.transferLeadership(ctx, []raft.Server{s}, reason)
	return err
}

// transferCandidates returns the other live voters. Those with the longest logs come first, because they can take over
// soonest.
func (t *transferrer) transferCandidates() []raft.Server {
	others := slices.DeleteFunc(t.raft.voters(), func(s raft.Server) bool {
		return string(s.ID) == t.raft.id || !t.gossip.isAlive(string(s.ID))
	})
	slices.SortStableFunc(others, func(a, b raft.Server) int {
		first, _ := t.contactTracker.lastStatus(a.ID)
		second, _ := t.contactTracker.lastStatus(b.ID)
		return cmp.Compare(second.LastIndex, first.LastIndex)
	})
	return others
}

// drainTimeout is how long a transfer waits for entries that are being replicated.
const drainTimeout = time.Second

// transferLeadership tries the candidates until one of them is the leader, and returns its name. The reason is for the events
// of the cluster.
func (t *transferrer) transferLeadership(
	ctx context.Context, candidates []raft.Server, reason string,
) (leader string, err error) {
	if t.transferring.Acquire(ctx, 1) != nil {
		return "", fmt.Errorf("%w during another transfer of the leadership", fault.ErrTimeout)
	}
	defer t.transferring.Release(1)
	start := time.Now()
	drain, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()
	t.transferLock.lock(drain)
	defer t.transferLock.unlock()
	err = fmt.Errorf("%w: there is no other live voter", fault.ErrConflict)
	for _, s := range candidates {
		if !t.raft.isLeader() {
			return "", fault.ErrNotLeader
		}
		name := t.directory.nameOf(string(s.ID))
		t.announceTransfer(ctx, s.ID, reason)
		if err = t.raft.transport.TransferLeadership(ctx, t.directory.rpcHeader(), s); err == nil {
			err = t.awaitLeader(ctx, s.ID)
		}
		if errors.Is(err, raft.ErrNotLeader) {
			return "", fault.ErrNotLeader
		}
		if err == nil {
			t.log.Info("the leadership was transferred", "to", name, "took", time.Since(start).Round(time.Millisecond))
			return name, nil
		}
		if ctx.Err() != nil {
			return "", fmt.Errorf("%w during the transfer of the leadership to %q", fault.ErrTimeout, name)
		}
		err = fmt.Errorf("%w: the leadership could not be transferred to %q: %w", fault.ErrConflict, name, err)
	}
	return "", err
}

// awaitLeader waits until this node knows that its successor was elected.
func (t *transferrer) awaitLeader(ctx context.Context, id raft.ServerID) error {
	timeout := time.After(t.raft.scaled(2 * workaround.ElectionTimeout))
	for {
		leader, changed := t.leadership.Leader()
		switch leader {
		case string(id):
			return nil
		case "", t.raft.id:
		default:
			return fmt.Errorf("node %q was elected instead", t.directory.nameOf(leader))
		}
		select {
		case <-changed:
		case <-timeout:
			return errors.New("the node was not elected")
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// transferLock keeps new entries away from Raft during a transfer of the leadership, and lets the entries in progress
// finish. Otherwise Raft would report an entry as lost that the next leader may commit. An entry that is refused goes to the
// next leader.
type transferLock struct {
	locked    atomic.Bool
	appending *semaphore.Weighted // each entry holds 1
}

func newTransferLock() *transferLock {
	return &transferLock{appending: semaphore.NewWeighted(math.MaxInt64)}
}

// beginAppend reports whether an entry may be appended. The caller must then call endAppend when the entry has a result.
func (l *transferLock) beginAppend() bool {
	if !l.appending.TryAcquire(1) {
		return false
	}
	if l.locked.Load() { // Before TryAcquire, the check could miss a concurrent close.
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

// callAnnounceTransfer tells a voter that the leader is about to transfer the leadership to it. The request is a [transferNotice].
const callAnnounceTransfer = "handover"

const (
	// transferNoticeTimeout limits how long the announcement may delay the transfer.
	transferNoticeTimeout = 100 * time.Millisecond

	// transferNoticeValidity is how long an announcement counts. The transfer may fail, and the leader may be lost later.
	transferNoticeValidity = 10 * time.Second
)

// transferNotice is an announced transfer of the leadership.
type transferNotice struct {
	Term   uint64 `json:"term"` // of the previous leader
	Reason string `json:"reason,omitempty"`

	at time.Time // when it was announced
}

// announceTransfer tells a voter why it becomes the leader, so that it can record the reason. Without a response, the transfer goes on.
func (t *transferrer) announceTransfer(ctx context.Context, to raft.ServerID, reason string) {
	ctx, cancel := context.WithTimeout(ctx, transferNoticeTimeout)
	defer cancel()
	notice := transferNotice{Term: t.raft.CurrentTerm(), Reason: reason}
	if err := t.directory.callJSON(ctx, string(to), callAnnounceTransfer, notice, nil); err != nil {
		t.log.Debug("the next leader does not know the reason of the transfer", "error", err)
	}
}

func (t *transferrer) handleTransferNotice(_ context.Context, notice transferNotice) ([]byte, error) {
	notice.at = time.Now()
	t.transferNotice.Store(&notice)
	return nil, nil
}
