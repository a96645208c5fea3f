package consensus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster/rpc"
	"github.com/musterhq/muster/internal/concurrent"
)

const (
	callTerm        rpc.Method[rpc.None, uint64]     = "term"
	callReadIndex   rpc.Method[uint64, confirmation] = "read-index"   // The argument is the caller's commit index.
	callLeaderIndex rpc.Method[rpc.None, uint64]     = "leader-index" // returns the applied index of the leader
)

const (
	// readIndexWait is how long a read waits for a leader, before the multiplier.
	readIndexWait = 2 * time.Second

	// confirmTimeout limits how long the leader waits for the voters, before the multiplier.
	confirmTimeout = time.Second

	// spareVoterDelay is how long the leader asks only the voters that have confirmed it last time.
	spareVoterDelay = 5 * time.Millisecond

	defaultReadIndexInterval = 500 * time.Millisecond // see [Config.ReadIndexInterval]
)

// confirmation is the position of the leader in its log at the start of a round in which a majority
// confirmed its leadership.
type confirmation struct {
	Command   uint64 `json:"command"`   // the last committed command; no node had applied a later one
	Committed uint64 `json:"committed"` // the last committed entry of any type
}

// reads is the state of the read indexes.
type reads struct {
	rounds        *coalescer[confirmation] // for the reads on this node
	leaderRounds  *coalescer[uint64]       // for [Node.LeaderIndex]
	confirmations *coalescer[confirmation] // for all nodes that ask this leader
	lastQuorum    []string                 // the Raft ids of the voters that confirmed the last of these rounds
	freshness
}

func (n *Node) initReads() {
	n.reads.rounds = newCoalescer(n.confirm)
	n.reads.leaderRounds = newCoalescer(n.askLeader)
	n.reads.confirmations = newCoalescer(n.confirmAsLeader)
	callTerm.Handle(n.peers, func(context.Context, rpc.None) (uint64, error) { return n.Term(), nil })
	callReadIndex.Handle(n.peers, n.handleReadIndex)
	callRecentIndex.Handle(n.peers, n.handleRecentIndex)
	callLeaderIndex.Handle(n.peers, n.handleLeaderIndex)
}

func (s *reads) close() {
	s.rounds.close()
	s.leaderRounds.close()
	s.confirmations.close()
}

// ReadIndex returns an index that includes every write that was acknowledged before the call. A
// node that has applied this index can serve a linearizable read. A majority of the voters has
// confirmed the leader since the call began, so a leader that was isolated or paused can't return
// an old index. The index also includes every write that any node had applied: what one read has
// shown, a later one on another node shows too. Concurrent calls share a round.
//
// ReadIndex waits for a leader for 2 s times the Raft multiplier.
// The error is [fault.ErrNoLeader] then.
func (n *Node) ReadIndex(ctx context.Context) (uint64, error) {
	c, err := n.confirmation(ctx)
	return c.Command, err
}

// MaxCommitIndex returns an upper bound of the commit index at the time of the call: a client that
// has seen a later index has seen the log of another cluster. See [Node.ReadIndex] for waiting and
// errors.
//
// It is not a read index: the last committed entry may never reach a state machine, so do not wait
// until it is applied.
func (n *Node) MaxCommitIndex(ctx context.Context) (uint64, error) {
	c, err := n.confirmation(ctx)
	return c.Committed, err
}

func (n *Node) confirmation(ctx context.Context) (confirmation, error) {
	if err := n.excluded(); err != nil {
		return confirmation{}, err
	}
	wait, cancel := context.WithTimeout(ctx, n.Scaled(readIndexWait))
	defer cancel()
	c, err := n.reads.rounds.ask(wait)
	if err == nil || ctx.Err() != nil {
		return c, err
	}
	if !errors.Is(err, fault.ErrNoLeader) && n.Diverged() == nil {
		err = noLeaderError(n.WriteError(), "confirmed the read")
	}
	return c, err
}

// confirm asks the leader for a confirmation. One call serves all reads that wait on this node.
func (n *Node) confirm(ctx context.Context) (confirmation, error) {
	ctx, cancel := context.WithTimeout(ctx, n.Scaled(readIndexWait))
	defer cancel()
	applied := n.config.Machine.Applied()
	c, err := callReadIndex.Send(ctx, n.CallLeaderIdempotent, n.raft.CommitIndex())
	if err != nil {
		return confirmation{}, noLeaderError(n.WriteError(), "confirmed the read")
	}
	if applied > c.Committed {
		return confirmation{}, n.markDiverged(applied)
	}
	return c, nil
}

// LeaderIndex is like [Node.ReadIndex], but no majority confirms the leader. So it needs one call
// on a follower, and no call on the leader. A leader that was paused or isolated can return an old
// index until it notices that.
func (n *Node) LeaderIndex(ctx context.Context) (uint64, error) {
	if n.ReadyTerm() != 0 {
		return n.config.Machine.Applied(), nil // A leader applies a write before it acknowledges it.
	}
	return n.reads.leaderRounds.ask(ctx)
}

// askLeader asks the leader for its applied index.
// One call serves all callers that wait in [Node.LeaderIndex].
func (n *Node) askLeader(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, n.Scaled(readIndexWait))
	defer cancel()
	index, err := callLeaderIndex.Send(ctx, n.CallLeaderIdempotent, rpc.None{})
	if err != nil {
		return 0, noLeaderError(n.WriteError(), "reported its applied index")
	}
	return index, nil
}

func (n *Node) handleLeaderIndex(context.Context, rpc.None) (uint64, error) {
	if n.ReadyTerm() == 0 {
		return 0, fault.ErrNotLeader
	}
	return n.config.Machine.Applied(), nil
}

func (n *Node) handleReadIndex(ctx context.Context, callerCommitted uint64) (confirmation, error) {
	n.notifyIfBehind(callerCommitted)
	return n.awaitConfirmation(ctx)
}

// notifyIfBehind sends the commit index to a caller that will wait for it next. After a restart, that
// node has had no notice.
func (n *Node) notifyIfBehind(callerCommitted uint64) {
	if callerCommitted < n.raft.CommitIndex() {
		n.notifier.wake()
	}
}

func (n *Node) awaitConfirmation(ctx context.Context) (confirmation, error) {
	c, err := n.reads.confirmations.ask(ctx)
	if err != nil {
		return c, fault.ErrNotLeader // There may be another leader, or this one may be confirmed soon.
	}
	return c, nil
}

// ConfirmLeadership returns [fault.ErrNotLeader] unless a majority confirms after the call that
// this node is the leader.
func (n *Node) ConfirmLeadership(ctx context.Context) error {
	_, err := n.awaitConfirmation(ctx)
	return err
}

// confirmAsLeader has a majority confirm that this node is the leader. One call serves all nodes
// that wait for a read index.
//
// It must read its position in the log before it asks the voters. If a later leader has
// acknowledged a write by then, a majority is in a later term when it is asked, and the
// confirmation fails.
func (n *Node) confirmAsLeader(ctx context.Context) (confirmation, error) {
	term := n.ReadyTerm()
	if term == 0 {
		return confirmation{}, fmt.Errorf("%w: this node is not the leader or is not ready yet", fault.ErrNoLeader)
	}
	position, err := n.position()
	if err != nil {
		return confirmation{}, err
	}

	ctx, cancel := context.WithTimeout(ctx, n.Scaled(confirmTimeout))
	defer cancel()
	if err := n.confirmTerm(ctx, term); err != nil {
		return confirmation{}, err
	}
	if n.raft.CurrentTerm() != term {
		return confirmation{}, fmt.Errorf("%w: this node lost leadership", fault.ErrNoLeader)
	}
	return position, nil
}

// position returns the position of this leader in its log, which nobody has confirmed yet.
func (n *Node) position() (confirmation, error) {
	committed := n.raft.CommitIndex()
	command, err := n.lastCommand(committed)
	return confirmation{Command: command, Committed: committed}, err
}

// lastCommand returns the index of the last command up to a committed entry. Entries of other types
// never reach the state machine. The applied index of this leader can't be used instead: it may be
// lower, and a follower may already have applied more.
func (n *Node) lastCommand(committed uint64) (uint64, error) {
	for index := committed; index > n.config.Machine.Applied(); index-- {
		var entry raft.Log
		err := n.storage.Log().GetLog(index, &entry)
		if errors.Is(err, raft.ErrLogNotFound) {
			break // A snapshot of the state machine includes it.
		}
		if err != nil {
			return 0, err
		}
		if entry.Type == raft.LogCommand {
			return index, nil
		}
	}
	return n.config.Machine.Applied(), nil
}

// confirmTerm asks the voters for their term, and returns nil when a majority is still in the given
// term. A voter stores a higher term before it votes for another leader, so there was no other
// leader then. The majority of the last round gets a head start, which usually saves the other calls.
//
// VerifyLeader of raft v1.8.0 is not enough: it counts the responses of nonvoters, and responses to
// heartbeats that were sent before the call. A leader that had been paused could confirm a stale
// read.
func (n *Node) confirmTerm(ctx context.Context, term uint64) error {
	voters := n.peers.Voters()
	majority := len(voters)/2 + 1
	first := n.reads.lastQuorum
	agreed := make(chan string, len(voters))
	confirmed := concurrent.AskEnough(ctx, voters, majority, func(ctx context.Context, id string) bool {
		isSpare := len(first) >= majority && !slices.Contains(first, id)
		if isSpare && !concurrent.Sleep(ctx, spareVoterDelay) {
			return false
		}
		if theirs, err := callTerm.Call(ctx, n.peers, id, rpc.None{}); err != nil || theirs != term {
			return false
		}
		agreed <- id
		return true
	})
	n.reads.lastQuorum = make([]string, min(confirmed, majority))
	for i := range n.reads.lastQuorum {
		n.reads.lastQuorum[i] = <-agreed
	}
	if confirmed < majority {
		return fmt.Errorf("%w: only %d of %d voters confirmed this node's leadership",
			fault.ErrNoLeader, confirmed, len(voters))
	}
	return nil
}
